//! Generates `docs/reference/http-api.md` from the server's OpenAPI description.
use super::escape;
use serde_json::Value;
use std::collections::BTreeMap;

const INTRODUCTION: &str = "# HTTP API

```sh
curl http://127.0.0.1:5580/api/sql -H 'content-type: application/json' -d '{\"query\": \"select count(*) from messages\"}'
curl http://127.0.0.1:5580/api     # the OpenAPI description, with the bodies and statuses of all routes
```

Routes are served at the address of `query.listen`, unless their section names another. If the server has users or tokens, send
`Authorization: Bearer TOKEN` or HTTP Basic there: see [security](security.md). Required parameters are in bold.
";

/// The OpenAPI tags of metlog's own protocols, whose parameters the page explains. Other protocols have their own
/// documentation, so their parameters are only named.
const EXPLAINED: [&str; 2] = ["metlog", "intake_http"];

pub(super) fn page() -> String {
    let document: Value = serde_json::from_str(metlog_server::openapi_document()).unwrap();
    let mut page = INTRODUCTION.to_owned();
    let mut rows = rows_by_tag(&document);
    for tag in list(&document["tags"]) {
        let name = text(&tag["name"]);
        let about = escape(text(&tag["description"]));
        page += &format!("\n## {name}\n\n{about}\n\n| route | purpose | parameters |\n|---|---|---|\n");
        page.extend(rows.remove(name).unwrap_or_default());
    }
    assert!(rows.is_empty(), "these routes have a tag without a description: {rows:#?}");
    page
}

/// Builds the table rows, grouped by tag. Methods of one path share a row if their summaries and parameters are equal.
fn rows_by_tag(document: &Value) -> BTreeMap<&str, Vec<String>> {
    let mut rows = BTreeMap::<_, Vec<_>>::new();
    for (path, item) in members(&document["paths"]) {
        let mut methods = BTreeMap::<_, Vec<_>>::new();
        for (method, operation) in members(item).into_iter().filter(|(_, it)| it.get("responses").is_some()) {
            let tag = text(&operation["tags"][0]);
            let shown = (tag, text(&operation["summary"]), parameters(document, operation, EXPLAINED.contains(&tag)));
            methods.entry(shown).or_default().push(method.to_uppercase());
        }
        for ((tag, summary, parameters), methods) in methods {
            let row = format!("| {} `{path}` | {} | {parameters} |\n", methods.join(", "), escape(summary));
            rows.entry(tag).or_default().push(row);
        }
    }
    rows
}

fn parameters(document: &Value, operation: &Value, is_explained: bool) -> String {
    let name = |name: &str, is_required| if is_required { format!("**`{name}`**") } else { format!("`{name}`") };
    let in_url = list(&operation["parameters"]).iter().map(|parameter| resolve(document, parameter));
    let in_url = in_url.map(|it| (name(text(&it["name"]), it["required"] == true), it));
    if !is_explained {
        return in_url.map(|(name, _)| name).collect::<Vec<_>>().join(", ");
    }
    let body = resolve(document, &operation["requestBody"]["content"]["application/json"]["schema"]);
    let in_body = members(&body["properties"]).into_iter().map(|(key, property)| {
        let is_required = list(&body["required"]).iter().any(|required| required == key);
        (format!("{} in the body", name(key, is_required)), property)
    });
    in_url.chain(in_body).map(|(name, parameter)| explain(name, parameter)).collect::<Vec<_>>().join("<br>")
}

fn explain(mut line: String, parameter: &Value) -> String {
    let values: Vec<_> = list(&parameter["schema"]["enum"]).iter().map(|value| format!("`{}`", text(value))).collect();
    if !values.is_empty() {
        line += &format!(" ({})", values.join(", "));
    }
    if let Some(description) = parameter["description"].as_str() {
        line += &format!(": {}", escape(description));
    }
    line
}

fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    text(&value["$ref"]).strip_prefix('#').and_then(|pointer| document.pointer(pointer)).unwrap_or(value)
}

/// Returns an object's members sorted by name, since their order otherwise depends on the features of `serde_json`.
fn members(object: &Value) -> BTreeMap<&str, &Value> {
    object.as_object().into_iter().flatten().map(|(name, value)| (name.as_str(), value)).collect()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
