// Sends 100,000 warnings with Elasticsearch's Go client, for tests/logs: shippers URL
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/elastic/go-elasticsearch/v9"
	"github.com/elastic/go-elasticsearch/v9/esutil"
)

const (
	count    = 100_000
	document = `{"@timestamp":"2025-03-04T05:06:07Z","log":{"level":"warn"},"host":{"name":"web-1"},"message":"line %d"}`
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	ctx := context.Background()
	client := must(elasticsearch.NewTyped(elasticsearch.WithAddresses(os.Args[1])))
	must(client.Info().Do(ctx))
	must(client.Cluster.Health().Do(ctx))
	must(client.Indices.Create("shop").Do(ctx))

	indexer := must(esutil.NewBulkIndexer(esutil.BulkIndexerConfig{Client: client, Index: "shop"}))
	check(indexer.Add(ctx, esutil.BulkIndexerItem{Action: "delete", DocumentID: "7"}))
	for n := range count - 1 {
		check(indexer.Add(ctx, esutil.BulkIndexerItem{Action: "index", Body: strings.NewReader(fmt.Sprintf(document, n))}))
	}
	check(indexer.Close(ctx))
	if stats := indexer.Stats(); stats.NumIndexed != count-1 || stats.NumFailed != 1 {
		log.Fatalf("%+v", stats)
	}
	must(client.Index("shop").Raw(strings.NewReader(fmt.Sprintf(document, count-1))).Do(ctx))
}
