//! Tests which settings `metlog-agent` refuses, and which settings are left to a server.
use crate::config::tests::{DOCUMENTED, context};
use crate::config::{Config, Context, Program, from_text};

fn read(program: Program, text: &str) -> Result<Config, String> {
    let environment = Some(vec![("KAFKA_TOPIC".to_owned(), "pings".to_owned())]);
    from_text("f", text, &Context { program, environment, ..context() }).map_err(|error| error.to_string())
}

#[test]
fn the_agent_refuses_what_only_listen_does() {
    for (text, key) in [
        ("[sink.kafka]\nbrokers = 'a'\ntopics = [{table = 'spans'}]", "sink.kafka.brokers"),
        ("[warehouse]\ncompactor = 'listener'", "warehouse.compactor"),
        ("[warehouse]\nmax_bytes = '1GiB'", "warehouse.max_bytes"),
        ("[warehouse.retention]\nmessages = '2d'", "warehouse.retention"),
        ("[[warehouse.retention_rules]]\nwhere = 'type=a'\nkeep = '2d'", "warehouse.retention_rules"),
        ("[warehouse.logger_retention]\na = '2d'", "warehouse.logger_retention"),
        ("[warehouse.service_retention]\na = '2d'", "warehouse.service_retention"),
        ("[mesh]\ndiscovery = 'static'\npeers = ['a=127.0.0.1:9']", "mesh"),
    ] {
        read(Program::Metlog, text).unwrap();
        let found = read(Program::Agent, text).unwrap_err();
        assert!(found.contains(&format!(": {key}: ")) && found.contains("run `metlog listen` instead"), "{found}");
    }
}

#[test]
fn the_agent_accepts_a_file_that_it_shares_with_a_server() {
    for compactor in ["serve", "none"] {
        let text = format!(
            "warehouse = {{compactor = '{compactor}', retention.messages = '2d'}}\n\
             query.memory = '1GiB'\nalert.webhook = 'http://h'\nweb.reports = 'reports'"
        );
        assert_eq!(read(Program::Agent, &text).unwrap().unused, ["alert.webhook", "web.reports"]);
        assert_eq!(read(Program::Metlog, &text).unwrap().unused, [""; 0]);
    }
    assert_eq!(read(Program::Agent, DOCUMENTED).unwrap().unused, [""; 0]);
}
