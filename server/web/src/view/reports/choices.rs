//! Gives its choices to each report parameter that takes them from a query.
use crate::part::search::choices;
use crate::request::RequestContext;
use futures::future::join_all;
use metlog_reports::report::Parameter;

/// The most choices that a parameter offers.
const CHOICES_MAX: usize = 1_000;

/// Runs each parameter's query over the time range, with the user's permissions, and stores the results as choices. A
/// single-valued parameter without a default takes the first choice as its default.
pub(in crate::view) async fn fill(request: &RequestContext, parameters: &mut [Parameter]) {
    let each = parameters.iter_mut().map(|parameter| async move {
        let Some(query) = &parameter.query else { return };
        match choices::all(request, query).await {
            Ok(choices) => parameter.choices = choices,
            Err(error) => parameter.unlisted = Some(error.message),
        }
        if parameter.choices.len() > CHOICES_MAX {
            parameter.choices.truncate(CHOICES_MAX);
            parameter.unlisted = Some(format!("there are more than {CHOICES_MAX}"));
        }
        if parameter.default.is_empty() && !parameter.is_multiple {
            parameter.default = parameter.choices.first().cloned().unwrap_or_default();
        }
    });
    join_all(each.collect::<Vec<_>>()).await;
}
