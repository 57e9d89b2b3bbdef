/** Sends 10,000 warnings with Elasticsearch's Java client, which refuses responses that lack a key: Sender.java URL */
import co.elastic.clients.elasticsearch.ElasticsearchClient;
import co.elastic.clients.elasticsearch._helpers.bulk.BulkIngester;
import co.elastic.clients.json.jackson.JacksonJsonpMapper;
import co.elastic.clients.transport.rest5_client.Rest5ClientTransport;
import co.elastic.clients.transport.rest5_client.low_level.Rest5Client;
import java.net.URI;
import java.util.Map;

public class Sender {
    static final int COUNT = 10_000;

    static Map<String, String> document(int n) {
        return Map.of("@timestamp", "2025-03-04T05:06:07Z", "log.level", "warn", "host.name", "web-1", "message", "line " + n);
    }

    public static void main(String[] arguments) throws Exception {
        try (var rest = Rest5Client.builder(URI.create(arguments[0])).setPathPrefix("/elasticsearch").build()) {
            var client = new ElasticsearchClient(new Rest5ClientTransport(rest, new JacksonJsonpMapper()));
            assert client.ping().value();
            assert client.info().version().number().startsWith("8.");
            assert !client.cluster().health().timedOut();
            assert client.license().get().license().status().jsonValue().equals("active");

            var indices = client.indices();
            assert indices.getIndexTemplate(it -> it.name("shop")).indexTemplates().isEmpty();
            assert client.cluster().getComponentTemplate(it -> it.name("shop")).componentTemplates().isEmpty();
            assert indices.getDataStream(it -> it.name("shop")).dataStreams().isEmpty();
            assert indices.putIndexTemplate(it -> it.name("shop").indexPatterns("shop*")).acknowledged();
            assert client.ilm().putLifecycle(it -> it.name("shop")).acknowledged();
            assert indices.create(it -> it.index("shop")).index().equals("shop");
            assert indices.exists(it -> it.index("shop")).value();
            assert indices.putMapping(it -> it.index("shop").dateDetection(true)).acknowledged();

            client.index(it -> it.index("shop").document(document(0)));
            var items = client.bulk(it -> it.index("shop")
                .operations(operation -> operation.delete(delete -> delete.id("7")))
                .operations(operation -> operation.create(create -> create.document(document(1))))).items();
            assert items.get(0).error() != null && items.get(1).error() == null;
            try (BulkIngester<Void> ingester = BulkIngester.of(it -> it.client(client))) {
                for (int n = 2; n < COUNT; n++) {
                    var document = document(n);
                    ingester.add(operation -> operation.index(index -> index.index("shop").document(document)));
                }
            }
            indices.refresh(it -> it.index("shop"));
        }
    }
}
