//! The keys that say how long rows are kept. All of them become one list of rules for each table, in this order:
//!
//! 1. `[[warehouse.retention_rules]]`, as they are written
//! 2. the names in `logger_retention`, as loggers
//! 3. the same names as services, where that shortens their time
//! 4. the other times of services
use super::{CENTURY, HOUR};
use crate::config::document::{InvalidSetting, Section, ValueError};
use crate::config::values::{self, format_duration};
use metlog_compactor::{Retention, RetentionRule, Selection, Settings};
use metlog_model::table::Table;
use metlog_read::filter::Filter;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const LOGGERS: &str = "logger_retention";
const SPAN_SERVICES: &str = "service_retention";
const MESSAGE_SERVICES: &str = "service_message_retention";
const FOREVER: &str = "forever";

/// Times by the name of a table, a logger or a service.
type Times = BTreeMap<String, Duration>;

/// Reads the retention of each table from `[warehouse]`.
pub(super) fn read(section: &mut Section<'_>) -> BTreeMap<String, Retention> {
    let tables = Times::from_iter(section.texts("retention", |name, text| match Table::from_name(name) {
        Some(_) => named_time(name, text),
        None => Err(ValueError::refused(InvalidSetting::UnknownTable)),
    }));
    let mut sections = section.sections("retention_rules");
    let mut rules = Vec::from_iter(sections.iter_mut().map(written_rule));
    rules.extend(named_rules(section, &tables).into_iter().map(Some));

    for (index, section) in sections.into_iter().enumerate() {
        if let Some(rule) = &rules[index]
            && let Some(hidden) = rules[index + 1..].iter().flatten().find(|later| hides(rule, later))
        {
            let message = format!(
                "takes all rows of `{}`, which are to be kept {}: the first rule that matches wins, so put that one first",
                hidden.filter(),
                describe_time(hidden.keep)
            );
            section.problem("where", message);
        }
        section.finish();
    }

    let mut all = BTreeMap::<String, Retention>::new();
    for (table, keep) in tables {
        all.entry(table).or_default().default = Some(keep);
    }
    for rule in rules.into_iter().flatten() {
        all.entry(rule.filter().table().name().to_owned()).or_default().rules.push(rule);
    }
    all
}

/// Reads one of `[[warehouse.retention_rules]]`.
fn written_rule(section: &mut Section<'_>) -> Option<RetentionRule> {
    section.require("where");
    section.require("keep");
    let table = section.read("table", values::choice(&Table::ALL.map(|table| (table.name(), table))));
    let keep = section.read("keep", |value| match values::text(value)?.as_str() {
        FOREVER => Ok(None),
        text => time(text).map(Some).ok_or_else(|| {
            ValueError::unexpected_text("a duration from 1h to 36500d, such as \"30d\", or \"forever\"", text)
        }),
    });
    let rule = section.read("where", |value| {
        let selection = Selection::Filter(values::text(value)?);
        RetentionRule::new(table.unwrap_or(Table::Messages), selection, keep.flatten()).map_err(ValueError::refused)
    });
    rule.filter(|_| keep.is_some())
}

/// True if `earlier` selects all rows of `later`, and would delete them before their time.
fn hides(earlier: &RetentionRule, later: &RetentionRule) -> bool {
    let terms = |rule: &RetentionRule| BTreeSet::from_iter(rule.filter().parts().iter().map(Filter::to_string));
    earlier.filter().table() == later.filter().table()
        && earlier.keep.is_some_and(|keep| later.keep.is_none_or(|longer| keep < longer))
        && terms(earlier).is_subset(&terms(later))
}

/// Reads the times of loggers and services as rules. A name in `logger_retention` also holds for the messages and spans
/// of the service with that name, unless the service has its own time for them. A name in `service_retention` also holds
/// for the service's messages, but only where it keeps them longer than their table would.
fn named_rules(section: &mut Section<'_>, tables: &Times) -> Vec<RetentionRule> {
    let [loggers, span_services, message_services] =
        [LOGGERS, SPAN_SERVICES, MESSAGE_SERVICES].map(|key| Times::from_iter(section.texts(key, named_time)));
    let longer = |times: &Times, table: Table| {
        let mut longer = times.clone();
        longer.retain(|_, keep| tables.get(table.name()).is_some_and(|usual| *keep > *usual));
        longer
    };

    // Of several times for one name, the last holds.
    let mut of_messages = longer(&span_services, Table::Messages);
    of_messages.extend(longer(&loggers, Table::Messages));
    of_messages.extend(message_services.clone());
    let mut of_spans = longer(&loggers, Table::Spans);
    of_spans.extend(span_services.clone());

    let mut rules = Vec::new();
    let mut add = |table, selection: fn(String) -> Selection, key: &str, times: &Times| {
        for (name, keep) in times {
            match RetentionRule::new(table, selection(name.clone()), Some(*keep)) {
                Ok(rule) => rules.push(rule),
                Err(error) => section.problem_in(key, name, error.message),
            }
        }
    };
    add(Table::Messages, Selection::Logger, LOGGERS, &loggers);
    for (table, key, own, times) in [
        (Table::Messages, MESSAGE_SERVICES, &message_services, &of_messages),
        (Table::Spans, SPAN_SERVICES, &span_services, &of_spans),
    ] {
        let mut shorter = loggers.clone();
        shorter.retain(|name, keep| {
            let otherwise = times.get(name).or(tables.get(table.name()));
            !own.contains_key(name) && otherwise.is_none_or(|otherwise| *keep < *otherwise)
        });
        add(table, Selection::ServiceSinceUpgrade, LOGGERS, &shorter);
        add(table, Selection::Service, key, times);
    }
    rules
}

fn time(text: &str) -> Option<Duration> {
    // The lower bound also refuses "6m" written for six months, which would mean six minutes.
    values::parse_duration(text).filter(|keep| (HOUR..=CENTURY).contains(keep))
}

fn named_time(name: &str, text: &str) -> Result<(String, Duration), ValueError> {
    let invalid = || ValueError::unexpected_text("a duration from 1h to 36500d, such as \"30d\"", text);
    Ok((name.to_owned(), time(text).ok_or_else(invalid)?))
}

fn describe_time(keep: Option<Duration>) -> String {
    keep.map_or_else(|| FOREVER.to_owned(), format_duration)
}

/// Says which rows of a table a rule is for, and how long they are kept. `None` stands for the rows that no rule selects.
pub fn describe_retention(settings: &Settings, table: Table, rule: Option<&RetentionRule>) -> String {
    let name = table.name();
    let retention = settings.retention.get(name);
    let others = if retention.is_some_and(|it| !it.rules.is_empty()) { "other " } else { "" };
    match rule {
        Some(rule) => format!("{name} where {}: keep {}", rule.filter(), describe_time(rule.keep)),
        None => format!("{others}{name}: keep {}", describe_time(retention.and_then(|it| it.default))),
    }
}

/// Returns a warning for each table whose shortest time is that of its most severe messages.
pub(in crate::config) fn warnings(settings: &Settings) -> Vec<String> {
    let is_shortest = |rule: &RetentionRule| {
        let retention = &settings.retention[rule.filter().table().name()];
        let mut times = retention.rules.iter().map(|other| other.keep).chain([retention.default]);
        rule.keep.is_some()
            && rule.keep == settings.shortest_retention(rule.filter().table())
            && times.any(|other| other != rule.keep)
    };
    let doubtful = settings.retention_rules().filter(|rule| crate::config::rules::selects_errors(rule.filter()));
    let warning = |rule: &RetentionRule| {
        format!(
            "the retention rule `{}` deletes errors before debug lines, since errors have lower numbers: use `severity>`",
            rule.filter()
        )
    };
    doubtful.filter(|rule| is_shortest(rule)).map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::{config, problems};

    fn rule(filter: &str, keep: &str) -> String {
        format!("[[warehouse.retention_rules]]\nwhere = '''{filter} '''\nkeep = '{keep}'\n")
    }

    #[test]
    fn written_rules_come_before_the_times_of_loggers_and_services() {
        let text = "[warehouse]\nretention = { messages = '9h', spans = '5h' }\n\
                    logger_retention = { shop = '20h', 'app.log.1' = '7h', cart = '1h' }\n\
                    service_retention = { pay = '30h', probe = '1h' }\nservice_message_retention = { cart = '2h' }\n";
        let config = config(&(text.to_owned() + &rule("type=order", "forever")));
        let settings = &config.warehouse.settings;
        let describe = |rule: &RetentionRule| describe_retention(settings, rule.filter().table(), Some(rule));

        let expected = [
            "messages where type=order: keep forever",
            r#"messages where logger~"^app\.log\.1$": keep 7h"#,
            "messages where logger=cart: keep 1h",
            "messages where logger=shop: keep 20h",
            "messages where service=app.log.1: keep 7h",
            "messages where service=cart: keep 2h",
            "messages where service=pay: keep 30h",
            "messages where service=shop: keep 20h",
            "spans where service=cart: keep 1h",
            "spans where service=app.log.1: keep 7h",
            "spans where service=pay: keep 30h",
            "spans where service=probe: keep 1h",
            "spans where service=shop: keep 20h",
        ];
        assert_eq!(Vec::from_iter(settings.retention_rules().map(describe)), expected);
        assert_eq!(settings.shortest_retention(Table::Spans), Some(HOUR));
        assert_eq!(settings.shortest_retention(Table::Metrics), None);
        assert_eq!(config.warnings(), [""; 0]);

        let sent = serde_json::to_string(settings).unwrap();
        assert_eq!(&serde_json::from_str::<Settings>(&sent).unwrap(), settings);
    }

    #[test]
    fn a_filter_that_is_unlikely_to_mean_what_it_says_is_refused() {
        for (filter, expected) in [
            ("", "selects every row"),
            ("tpye=order", "did you mean `type`?"),
            ("order", "`order` names no column"),
            ("type:order", "`type:order` names no column"),
            ("service = shop", "`service` names no column"),
            ("type=order or refund", "`refund` names no column"),
            ("\"tpye=order\"", "names no column"),
            ("type==order", "the very text \"=order\""),
            ("type='order'", "the very text \"'order'\""),
            ("type=order,refund", "use `or`"),
            ("type!=order*", "`~` for a pattern"),
            ("type=", "the very text \"\""),
            ("type=order type=refund", "join them with `or`"),
            ("type!=order or type!=refund", "join them with `and`"),
            ("logger=shop type=a or type=b", "it means `(logger=shop and type=a) or type=b`"),
            ("type~request|", "selects every row"),
            ("type=a or logger~.*", "selects every row"),
            ("severity<=debug", "selects every row"),
            ("severity>7", "selects no row"),
            ("fields.plan!=pro", "lacks the key"),
            ("not field.plan=pro", "lacks the key"),
        ] {
            let error = RetentionRule::new(Table::Messages, Selection::Filter(filter.to_owned()), None).unwrap_err();
            assert!(error.to_string().contains(expected), "{filter}: {error}");
        }
    }

    #[test]
    fn a_filter_that_says_what_it_means_is_accepted() {
        for filter in [
            "type!=order",
            "type = order",
            "type=\"a,b*\"",
            "\"GET /health\"",
            "logger=app.log.1",
            "token=a token=b",
            "(logger=shop type=a) or type=b",
            "type=view fields.plan!=pro",
            "fields.plan~\"\" fields.plan!=pro",
            "not fields.user~\"\"",
            "payload~^$",
            "severity>info",
        ] {
            let config = config(&rule(filter, "2d"));
            assert_eq!(
                (config.warehouse.settings.retention_rules().count(), config.warnings()),
                (1, vec![]),
                "{filter}"
            );
        }
    }

    #[test]
    fn invalid_times_tables_and_orders_are_refused() {
        let shop = rule("logger=shop", "14d");
        for (text, expected) in [
            ("[warehouse.retention]\nlogs = '2d'".to_owned(), "retention.logs: is not a table"),
            ("[warehouse.retention]\nmessages = '6m'".to_owned(), "must be a duration from 1h"),
            (rule("type=a", "6m"), "keep: must be a duration from 1h"),
            ("[[warehouse.retention_rules]]\nkeep = '2d'".to_owned(), "where: is required"),
            ("[[warehouse.retention_rules]]\nwhere = 'type=a'".to_owned(), "keep: is required"),
            (rule("type=a", "2d") + "tabel = 'spans'", "did you mean `table`?"),
            (rule("pid=1", "2d") + "table = 'spans'", "not a column of spans"),
            (rule("value>1", "2d") + "table = 'metrics'", "select whole series"),
            (shop.clone() + &rule("type=order logger=shop", "7y"), "put that one first"),
            (shop + "[warehouse.logger_retention]\nshop = '30d'", "which are to be kept 30d"),
        ] {
            assert!(problems(&text).contains(expected), "{text}: {}", problems(&text));
        }
    }

    #[test]
    fn deleting_errors_first_gets_a_warning() {
        let warnings =
            |keep| config(&(rule("severity<info", keep) + "[warehouse.retention]\nmessages = '30d'")).warnings();
        assert!(warnings("2d")[0].contains("deletes errors before debug lines"));
        assert_eq!(warnings("1y"), [""; 0]);
    }
}
