//! Advice for users who call a function that only other SQL engines have. For example, the error about `len(x)`
//! suggests `length(text)`.

/// Each foreign function's lower-case name, and the advice that ends the error message about it.
const OF_OTHERS: &[(&str, &str)] = &[
    ("any", "use any_value(x)"),
    ("approx_count_distinct", "use approx_distinct(x)"),
    ("approx_quantile", "use approx_percentile_cont(0.99) WITHIN GROUP (ORDER BY x)"),
    ("array_size", "use array_length(list)"),
    ("arrayjoin", "use unnest(list)"),
    ("char", "use chr(code)"),
    ("charindex", "use strpos(text, part)"),
    ("count_distinct", "use count(DISTINCT x)"),
    ("count_if", "use count(*) FILTER (WHERE condition)"),
    ("countif", "use count(*) FILTER (WHERE condition)"),
    ("date_diff", "subtract the times: a - b is an interval"),
    ("dateadd", "use timestamp + INTERVAL '1 day'"),
    ("datetime", "use CAST(text AS TIMESTAMP), or now() - INTERVAL '1 hour'"),
    ("epoch", "use to_unixtime(timestamp)"),
    ("first", "use first_value(x ORDER BY timestamp)"),
    ("format", "use concat(a, b), or to_char(timestamp, '%Y-%m-%d') for times"),
    ("generate_subscripts", "use unnest(list)"),
    ("getdate", "use now()"),
    ("getenv", "the environment cannot be read"),
    ("glob", "files cannot be read; SHOW TABLES lists the tables"),
    ("group_concat", "use string_agg(x, ',')"),
    ("iif", "use CASE WHEN condition THEN a ELSE b END"),
    ("indexof", "use strpos(text, part)"),
    ("json_extract", "use json_get(payload, 'key'), or json_get_str(payload, 'key') for text"),
    ("json_extract_path", "use json_get(payload, 'a', 'b')"),
    ("json_extract_path_text", "use json_get_str(payload, 'a', 'b')"),
    ("json_extract_scalar", "use json_get_str(payload, 'key')"),
    ("json_extract_string", "use json_get_str(payload, 'key')"),
    ("json_array_length", "use json_length(payload)"),
    ("json_query", "use json_get(payload, 'key')"),
    ("json_value", "use json_get_str(payload, 'key')"),
    ("jsonextractstring", "use json_get_str(payload, 'key')"),
    ("last", "use last_value(x ORDER BY timestamp)"),
    ("latest", "use arg_max(x, timestamp)"),
    ("len", "use length(text), or array_length(list)"),
    ("list", "use array_agg(x)"),
    ("listagg", "use string_agg(x, ',')"),
    ("load_file", "files cannot be read; SHOW TABLES lists the tables"),
    ("now64", "use now()"),
    ("parquet_metadata", "files cannot be read; SHOW TABLES lists the tables"),
    ("percentile_disc", "use percentile_cont(0.99) WITHIN GROUP (ORDER BY x)"),
    ("pg_sleep", "queries cannot sleep"),
    ("quantile", "use percentile_cont(0.99) WITHIN GROUP (ORDER BY x)"),
    ("quantiles", "use percentile_cont(0.99) WITHIN GROUP (ORDER BY x)"),
    ("read_csv", "files cannot be read; SHOW TABLES lists the tables"),
    ("read_file", "files cannot be read; SHOW TABLES lists the tables"),
    ("read_json", "files cannot be read; SHOW TABLES lists the tables"),
    ("read_parquet", "files cannot be read; SHOW TABLES lists the tables"),
    ("regexp_contains", "use regexp_like(text, pattern)"),
    ("regexp_matches", "use regexp_like(text, pattern), or regexp_match for the groups"),
    ("regexp_substr", "use regexp_extract(text, pattern)"),
    ("safe_cast", "use TRY_CAST(x AS type)"),
    ("sha256", "use sha2(text, 256)"),
    ("sleep", "queries cannot sleep"),
    ("str_split", "use string_to_array(text, ',')"),
    ("str_to_date", "use to_timestamp(text, '%Y-%m-%d')"),
    ("strftime", "use to_char(timestamp, '%Y-%m-%d %H:%M')"),
    ("string_split", "use string_to_array(text, ',')"),
    ("strptime", "use to_timestamp(text, '%Y-%m-%d %H:%M')"),
    ("sysdate", "use now()"),
    ("time", "use CAST(timestamp AS TIME)"),
    ("time_floor", "use time_bucket(INTERVAL '5 minutes', timestamp)"),
    ("time_slice", "use time_bucket(INTERVAL '5 minutes', timestamp)"),
    ("timestamp_trunc", "use date_trunc('hour', timestamp)"),
    ("timestampdiff", "subtract the times: a - b is an interval"),
    ("timezone", "use timestamp AT TIME ZONE 'Asia/Tokyo'"),
    ("todate", "use to_date(text)"),
    ("top", "use ORDER BY x DESC LIMIT n"),
    ("tostartofhour", "use date_trunc('hour', timestamp)"),
    ("tostartofinterval", "use time_bucket(INTERVAL '5 minutes', timestamp)"),
    ("tostartofminute", "use date_trunc('minute', timestamp)"),
    ("tostring", "use CAST(x AS VARCHAR)"),
    ("to_varchar", "use to_char(timestamp, '%Y-%m-%d'), or CAST(x AS VARCHAR)"),
    ("typeof", "use arrow_typeof(x)"),
    ("uniq", "use count(DISTINCT x), or approx_distinct(x)"),
    ("week", "use weekofyear(timestamp)"),
];

/// Returns advice on what to write instead of another engine's function. `name` must be in lower case.
pub(crate) fn instead(name: &str) -> Option<&'static str> {
    OF_OTHERS.iter().find(|(other, _)| *other == name).map(|(_, instead)| *instead)
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::execution::session_state::SessionStateBuilder;

    #[test]
    fn what_other_engines_have_is_not_here() {
        let state =
            crate::functions::allowed(SessionStateBuilder::new_with_default_features(), Default::default()).build();
        let mut wrong = Vec::new();
        for (name, instead) in OF_OTHERS {
            let is_here = state.scalar_functions().contains_key(*name)
                || state.aggregate_functions().contains_key(*name)
                || state.window_functions().contains_key(*name);
            if is_here {
                wrong.push(format!("`{name}` is a function here"));
            }
            // Every recommended function exists.
            for (at, _) in instead.match_indices('(') {
                let word = instead[..at].rsplit(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
                let is_function =
                    !word.is_empty() && word.chars().all(|c| c.is_lowercase() || c.is_ascii_digit() || c == '_');
                let is_known = state.scalar_functions().contains_key(word)
                    || state.aggregate_functions().contains_key(word)
                    || word == "unnest";
                if is_function && !is_known {
                    wrong.push(format!("`{name}`: {instead}: there is no `{word}`"));
                }
            }
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
    }
}
