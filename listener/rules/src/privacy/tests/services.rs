//! Tests what the rules for the logger or service `shop` do to the messages of that service's other loggers.
use super::*;

const ADDRESS: &str = "ann@example.org";

/// The address that a rule leaves of a message from the logger `shop.views`.
fn address_left(rule: Rule, service: &str) -> Result<Option<String>, &'static str> {
    let fields = vec![("email".into(), ADDRESS.into()), ("service.name".into(), service.into())];
    let mut message = Message { logger: "shop.views".into(), fields, ..Message::default() };
    Rules::new(vec![rule]).message(&mut message)?;
    Ok(message.fields.into_iter().find(|(key, _)| key == "email").map(|(_, value)| value))
}

#[test]
fn a_rule_for_a_logger_covers_the_service_with_that_name() {
    let email = || Target::Fields(pattern("email"));
    let is = |address: &str| Ok(Some(address.to_owned()));
    for (rule, expected) in [
        (rule(email(), Action::Mask("-".into())), is("-")),
        (rule(email(), Action::Drop), Ok(None)),
        (rule(Target::Message, Action::Drop), Err(DROPPED)),
    ] {
        for rule in
            [Rule { logger: Some("shop".into()), ..rule.clone() }, Rule { service: Some("shop".into()), ..rule }]
        {
            assert_eq!(address_left(rule.clone(), "shop"), expected, "{rule:?}");
            assert_eq!(address_left(rule, "billing"), is(ADDRESS));
        }
    }
}

#[test]
fn the_service_or_the_secret_may_be_in_the_stream() {
    let masking = rule(Target::Fields(pattern("email")), Action::Mask("***".into()));
    let rules = Rules::new(vec![Rule { logger: Some("shop".into()), ..masking }]);
    let service = ("service.name", "shop");
    let secret = ("email", ADDRESS);
    for (own, shared) in [(service, secret), (secret, service)] {
        let mut writer = streams::Writer::new(new_encoder("shop.views"));
        let stream = writer.stream([shared].into_iter());
        writer.push(&Draft { r#type: "line", ..Draft::default() }, [].into_iter(), [own].into_iter(), stream).unwrap();
        let bytes = metlog_formats::redact(streams::CODE, &writer.finish().unwrap(), &rules).datagram.unwrap();
        let text = String::from_utf8_lossy(&bytes);
        assert!(text.contains("***") && !text.contains(ADDRESS), "{own:?}");
    }
}
