//! Reads what the log records of one resource and scope have in common: three columns, and some fields.
//!
//! A scope borrows its resource, so a request with very many scopes takes no longer to read than its size warrants.
use super::super::otlp::fields::{resource_field, resource_group_field, scope_field, scope_group_field};
use super::super::otlp::proto::{Cursor, Malformed};
use super::super::otlp::{each, value};
use crate::otlp::nested::{flatten, text};
use metlog_model::rows::{Row, Text};
use metlog_model::span::Value;

/// Attributes, as the keys and values of message fields.
type Fields = Vec<(String, String)>;

/// The attributes of a resource.
#[derive(Debug, Default)]
pub(super) struct Resource {
    logger: String,
    hostname: String,
    pid: i64,
    /// The attributes that fill no column.
    fields: Fields,
    /// The total size of the logger, the host name and the fields.
    bytes: usize,
}

impl Resource {
    /// Reads the resource of a `ResourceLogs`.
    pub(super) fn read(resource_logs: &[u8]) -> Result<Resource, Malformed> {
        let mut resource = Resource::default();
        each(resource_logs, resource_group_field::RESOURCE, |encoded| {
            each(encoded, resource_field::ATTRIBUTES, |pair| resource.add_attribute(pair))
        })?;
        resource.bytes = resource.logger.len() + resource.hostname.len() + text_bytes(&resource.fields);
        Ok(resource)
    }

    /// Adds an encoded `KeyValue`. The first service name, host name and process ID fill columns.
    fn add_attribute(&mut self, pair: &[u8]) -> Result<(), Malformed> {
        match value::attribute(pair)? {
            ("service.name", Value::Str(name)) if self.logger.is_empty() => self.logger = name.to_owned(),
            ("host.name", Value::Str(name)) if self.hostname.is_empty() => self.hostname = name.to_owned(),
            ("process.pid", Value::Int(pid)) if self.pid == 0 => self.pid = pid,
            (key, value) => add_field(&format!("resource.{key}"), value, &mut self.fields)?,
        }
        Ok(())
    }

    /// Sets a row's logger, host name and process ID.
    #[inline]
    pub(crate) fn fill_columns(&self, row: &mut Row<'_>) {
        row.text(Text::Logger, &self.logger);
        row.text(Text::Hostname, &self.hostname);
        row.pid = self.pid;
    }
}

/// A resource with one of its scopes.
#[derive(Debug)]
pub(super) struct Shared<'r> {
    pub resource: &'r Resource,
    /// The scope's name, version and attributes.
    scope_fields: Fields,
    /// The size of the resource's and the scope's texts. A reader gets a copy of them with each record.
    pub bytes: usize,
}

impl<'r> Shared<'r> {
    /// Reads the scope of a `ScopeLogs`.
    pub(super) fn read(resource: &'r Resource, scope_logs: &[u8]) -> Result<Shared<'r>, Malformed> {
        let mut scope_fields = Fields::new();
        each(scope_logs, scope_group_field::SCOPE, |scope| add_scope(scope, &mut scope_fields))?;
        Ok(Shared { resource, bytes: resource.bytes + text_bytes(&scope_fields), scope_fields })
    }

    /// The resource's fields, and then the scope's.
    pub(super) fn fields(&self) -> impl Iterator<Item = (&str, &str)> + Clone {
        let all = self.resource.fields.iter().chain(&self.scope_fields);
        all.map(|(key, value)| (key.as_str(), value.as_str()))
    }
}

/// Adds the name, version and attributes of an `InstrumentationScope`.
fn add_scope(scope: &[u8], fields: &mut Fields) -> Result<(), Malformed> {
    let mut cursor = Cursor::new(scope);
    while let Some((number, field)) = cursor.next()? {
        let key = match number {
            scope_field::NAME => "scope.name",
            scope_field::VERSION => "scope.version",
            _ => continue,
        };
        let value = field.text()?;
        if !value.is_empty() {
            fields.push((key.to_owned(), value.to_owned()));
        }
    }
    each(scope, scope_field::ATTRIBUTES, |pair| {
        let (key, value) = value::attribute(pair)?;
        add_field(&format!("scope.{key}"), value, fields)
    })
}

/// Adds an attribute as a field. The members of a map also become fields. The items of a list do not, because a list,
/// such as a process's arguments, would add a field per item to every record.
fn add_field(key: &str, value: Value<'_>, fields: &mut Fields) -> Result<(), Malformed> {
    let text = text(value)?;
    let is_map = text.starts_with('{');
    fields.push((key.to_owned(), text));
    if let Value::Nested(any) = value
        && is_map
    {
        flatten(key, any, &mut |key, text| fields.push((key.to_owned(), text.to_owned())))?;
    }
    Ok(())
}

fn text_bytes(fields: &Fields) -> usize {
    fields.iter().map(|(key, value)| key.len() + value.len()).sum()
}
