//! Parses a request's parameters in the same way as the v1 API of Jaeger.
use super::envelope::ApiError;
use super::texts;
use crate::adjust::Adjustments;
use crate::filter::Filter;
use crate::find::{Order, Search};
use crate::trace::TraceId;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use metlog_model::table::Table;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::Display;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// How far back a v1 search looks if the request gives no `start`.
const LOOKBACK: Duration = Duration::from_secs(48 * 3_600);

/// The default number of traces that v1 and v3 return.
pub(super) const LIMIT: usize = 100;

/// Maximum number of traces in a result.
pub(super) const LIMIT_MAX: usize = 10_000;

/// A request's parameters, in order.
#[derive(Debug, Clone, Default)]
pub(crate) struct Parameters(Vec<(String, String)>);

impl<S: Send + Sync> FromRequestParts<S> for Parameters {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Parameters, Infallible> {
        Ok(Parameters::parse(parts.uri.query().unwrap_or_default()))
    }
}

impl Parameters {
    pub(crate) fn parse(query: &str) -> Parameters {
        Parameters(url::form_urlencoded::parse(query.as_bytes()).into_owned().collect())
    }

    /// A parameter's first value.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// All values of a parameter.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Returns a parameter's first value, unless that value is empty.
    pub(crate) fn filled(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// Parses a parameter with `read`, if the parameter is present. Errors have Jaeger's wording.
    pub(super) fn read<T, E: Display>(
        &self,
        name: &str,
        read: impl Fn(&str) -> Result<T, E>,
    ) -> Result<Option<T>, ApiError> {
        let wrong = |error: E| ApiError::bad(format!("unable to parse param '{name}': {error}"));
        self.filled(name).map(read).transpose().map_err(wrong)
    }

    /// Parses an integer parameter and multiplies it by `unit`, such as 1,000 for µs to ns. Negative values become
    /// zero.
    pub(super) fn moment(&self, name: &str, unit: u64) -> Result<Option<u64>, ApiError> {
        let moment = self.read(name, texts::integer)?;
        Ok(moment.map(|moment| u64::try_from(moment).unwrap_or_default().saturating_mul(unit)))
    }

    /// Parses a parameter in milliseconds into nanoseconds.
    pub(super) fn millis(&self, name: &str) -> Result<Option<u64>, ApiError> {
        self.moment(name, 1_000_000)
    }

    /// Returns the adjustments that `raw` and `adjust` ask for: repairs to spans, such as correcting clock skew. The
    /// default is the set that Jaeger applies.
    pub(super) fn adjustments(&self) -> Result<Adjustments, ApiError> {
        if self.read("raw", texts::truth)? == Some(true) {
            return Ok(Adjustments::NONE);
        }
        let chosen = self.read("adjust", |names| {
            Adjustments::parse(names).map_err(|name| {
                format!("unknown adjustment '{name}'; available: ids, duplicates, skew, addresses, resources, links, all, none")
            })
        })?;
        Ok(chosen.unwrap_or(Adjustments::JAEGER))
    }

    /// Parses a duration such as `1.5ms` into nanoseconds. Zero and negative durations count as absent.
    fn positive(&self, name: &str) -> Result<Option<u64>, ApiError> {
        let nanos = self.read(name, texts::duration)?;
        Ok(nanos.map(|nanos| u64::try_from(nanos).unwrap_or_default()).filter(|nanos| *nanos > 0))
    }
}

/// A `GET /api/traces` request.
#[derive(Debug)]
pub(super) struct TracesRequest {
    /// Trace ids to fetch; if empty, the request is a search.
    pub(super) ids: Vec<TraceId>,
    pub(super) search: Search,
    pub(super) adjustments: Adjustments,
}

/// Returns the current time in nanoseconds since 1970.
pub(crate) fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

impl TracesRequest {
    pub(super) fn read(parameters: &Parameters, now: u64) -> Result<TracesRequest, ApiError> {
        let lookback = u64::try_from(LOOKBACK.as_nanos()).unwrap_or(u64::MAX);
        let from = parameters.moment("start", 1_000)?.unwrap_or(now.saturating_sub(lookback));
        let until = parameters.moment("end", 1_000)?.unwrap_or(now);
        let tags = tags(parameters)?;
        let limit = match parameters.filled("limit") {
            Some(text) => texts::integer(text).map_err(|error| ApiError::bad(error.to_string()))?,
            None => LIMIT as i64,
        };
        let duration_min = parameters.positive("minDuration")?;
        let duration_max = parameters.positive("maxDuration")?;
        let mut ids = Vec::new();
        for id in parameters.all("traceID") {
            ids.push(trace_id(id).map_err(|error| ApiError::bad(format!("cannot parse traceID param: {error}")))?);
        }
        let adjustments = parameters.adjustments()?;
        let filter = filter(parameters)?;
        let service = parameters.filled("service").map(str::to_owned);
        if ids.is_empty() && service.is_none() && parameters.get("filter").is_none() {
            return Err(ApiError::bad("parameter 'service' is required"));
        }
        let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0);
        let limit = limit.ok_or_else(|| ApiError::bad("invalid parameter: limit must be greater than 0"))?;
        if limit > LIMIT_MAX {
            return Err(ApiError::bad(format!("invalid parameter: limit must be at most {LIMIT_MAX}")));
        }
        if from > until {
            return Err(ApiError::bad("invalid parameter: start time must be before end time"));
        }
        if duration_min.zip(duration_max).is_some_and(|(min, max)| max < min) {
            return Err(ApiError::bad("'maxDuration' should be greater than 'minDuration'"));
        }
        let search = Search {
            service,
            operation: parameters.filled("operation").map(str::to_owned),
            tags,
            filter,
            more: Vec::new(),
            from,
            until,
            duration_min,
            duration_max,
            trace_min: parameters.positive("minTraceDuration")?,
            trace_max: parameters.positive("maxTraceDuration")?,
            order: order(parameters)?,
            limit,
            offset: parameters.moment("offset", 1)?.map_or(0, |offset| usize::try_from(offset).unwrap_or(usize::MAX)),
        };
        Ok(TracesRequest { ids, search, adjustments })
    }
}

/// The error for a trace id in a request that cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error("'{text}' is not a valid trace ID: expected up to 32 hexadecimal digits or up to 24 base64 characters")]
pub(super) struct InvalidTraceId {
    text: String,
}

impl From<InvalidTraceId> for ApiError {
    fn from(error: InvalidTraceId) -> ApiError {
        ApiError::bad(error.to_string())
    }
}

/// Parses a trace id in hexadecimal or base64.
pub(super) fn trace_id(text: &str) -> Result<TraceId, InvalidTraceId> {
    TraceId::parse(text).ok_or_else(|| InvalidTraceId { text: text.to_owned() })
}

pub(super) fn order(parameters: &Parameters) -> Result<Order, ApiError> {
    let names = || Order::ALL.map(Order::name).join(", ");
    let read = |name: &str| Order::from_name(name).ok_or_else(|| format!("'{name}' is not one of {}", names()));
    Ok(parameters.read("sort", read)?.unwrap_or_default())
}

pub(super) fn filter(parameters: &Parameters) -> Result<Option<Filter>, ApiError> {
    parameters.read("filter", |text| Filter::parse(Table::Spans, text))
}

/// Parses the `tag` and `tags` parameters into pairs sorted by key. If a key is repeated, the last value wins.
fn tags(parameters: &Parameters) -> Result<Vec<(String, String)>, ApiError> {
    let mut tags = BTreeMap::new();
    for tag in parameters.all("tag") {
        let (key, value) = tag
            .split_once(':')
            .ok_or_else(|| ApiError::bad(format!("malformed 'tag' parameter, expecting key:value, received: {tag}")))?;
        tags.insert(key.to_owned(), value.to_owned());
    }
    for json in parameters.all("tags") {
        let of: BTreeMap<String, String> = serde_json::from_str(json)
            .map_err(|error| ApiError::bad(format!("malformed 'tags' parameter, cannot unmarshal JSON: {error}")))?;
        tags.extend(of);
    }
    Ok(tags.into_iter().collect())
}
