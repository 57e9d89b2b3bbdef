//! Turns a dashboard's variables into the parameters of each report. A *variable* is a parameter that the user sets
//! once for the whole dashboard.
//!
//! Reports share a variable by name, but can declare the parameter differently: with one value or several, and with
//! different choices. For a variable with several values and a report that needs exactly one:
//!
//! | the user chose | the report gets |
//! |---|---|
//! | `web` | `web` |
//! | nothing, which means all | the report's default, or an error if there is none |
//! | `web` and `db` | an error |
//!
//! A panel shows the error in place of a number that would mean something else.
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::view::reports::{choices, fields};
use metlog_reports::dashboard::Panel;
use metlog_reports::lists;
use metlog_reports::report::{Input, Parameter, Report, ReportQuery};
use metlog_reports::statement::Statement;

#[derive(Clone)]
struct Variable {
    /// The type, default and choices of the variable, taken from one of the reports that declare it.
    declared: Parameter,
    /// The user's choice. For a variable with several values, an empty choice means all.
    text: String,
}

impl Variable {
    fn chosen_count(&self) -> usize {
        fields::chosen(&self.text).count()
    }

    /// Returns true if the report's parameter `own` should accept several values, because this variable does. That
    /// requires a parameter without choices, and a query that can be rewritten to take a list in the parameter's place.
    fn is_adopted_by(&self, own: &Parameter, query: &Statement) -> bool {
        let is_only_named = !own.is_multiple && own.query.is_none() && own.choices.is_empty();
        // A parameter with a default can do without a list unless several values are chosen: it takes one chosen value
        // as it is, and its default stands in for "all".
        let needs_list = own.default.is_empty() || self.chosen_count() > 1;
        self.declared.is_multiple && is_only_named && needs_list && lists::accepting(query, &own.name).is_some()
    }

    /// Returns the input for a report's parameter, or `None` to use the parameter's default.
    fn input_for(&self, own: &Parameter) -> Result<Option<String>, ViewError> {
        if self.declared.is_multiple && !own.is_multiple {
            return self.single_value_for(own);
        }
        // Choosing nothing means all choices. The dashboard has read only the variable's choices. If this report lists
        // its choices with another query, "all" would give it the wrong values.
        let has_other_choices = own.query.is_some() && own.query != self.declared.query && !own.is_from_picker();
        if own.is_multiple && has_other_choices && self.chosen_count() == 0 {
            return Err(ViewError::new(format!("Choose values of {}: another report lists them.", own.title)));
        }
        Ok(Some(self.text.clone()))
    }

    fn single_value_for(&self, own: &Parameter) -> Result<Option<String>, ViewError> {
        let has_default = own.query.is_none() || !own.default.is_empty();
        match self.chosen_count() {
            // The report's own default is the closest match for "all".
            0 if has_default => Ok(None),
            0 => Err(ViewError::new(format!("Choose one value of {}.", own.title))),
            1 => Ok(Some(self.text.clone())),
            _ => Err(ViewError::new(format!("This report takes only one value of {}.", own.title))),
        }
    }
}

/// A report's query with the variables filled in.
pub(super) struct Filled {
    pub(super) query: ReportQuery,
    /// The text for each parameter, by name.
    pub(super) input: Vec<(String, String)>,
    /// True if the report's own page cannot show the same result, as when a single-valued parameter was given several
    /// values.
    pub(super) differs_from_report: bool,
}

/// The variables of a dashboard. If two have the same name, the first applies.
pub(super) struct Variables(Vec<Variable>);

impl Variables {
    pub(super) fn new(parameters: Vec<Parameter>, texts: Vec<String>) -> Variables {
        Variables(parameters.into_iter().zip(texts).map(|(declared, text)| Variable { declared, text }).collect())
    }

    /// Returns these variables, overridden by the values that are fixed for one panel.
    pub(super) async fn for_panel(&self, request: &RequestContext, panel: &Panel, report: &Report) -> Variables {
        let mut fixed = report.parameters.clone();
        fixed.retain(|parameter| panel.parameters.contains_key(&parameter.name));
        choices::fill(request, &mut fixed).await;
        let texts = fixed.iter().map(|parameter| panel.parameters[&parameter.name].clone()).collect();
        let mut variables = Variables::new(fixed, texts);
        variables.0.extend(self.0.iter().cloned());
        variables
    }

    /// Fills in a report's query with the variables.
    ///
    /// # Errors
    /// If the report cannot take the chosen values.
    pub(super) fn fill(&self, report: &Report) -> Result<Filled, ViewError> {
        let mut parameters = report.parameters.clone();
        let mut input = Vec::new();
        let mut differs_from_report = false;
        for own in &mut parameters {
            let Some(variable) = self.0.iter().find(|variable| variable.declared.name == own.name) else { continue };
            if variable.is_adopted_by(own, &report.query) {
                own.clone_from(&variable.declared);
                differs_from_report = true;
            } else if own.query.is_some() {
                // The choices were read once, for the whole dashboard.
                own.choices.clone_from(&variable.declared.choices);
                own.unlisted.clone_from(&variable.declared.unlisted);
            }
            input.extend(variable.input_for(own)?.map(|text| (own.name.clone(), text)));
        }
        Ok(Filled { query: Input::new(&parameters, &input).fill(report)?, input, differs_from_report })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(query: &str, is_multiple: bool) -> Parameter {
        let query = Some(query.to_owned());
        Parameter { name: "host".to_owned(), title: "Host".to_owned(), query, is_multiple, ..Parameter::default() }
    }

    /// Returns the input for the parameter `own`, given a multi-valued variable whose choices come from the query `a`.
    fn given(own: Parameter, text: &str) -> Result<Vec<String>, String> {
        let variable = Variable { declared: listed("a", true), text: text.to_owned() };
        variable.input_for(&own).map(Vec::from_iter).map_err(|error| error.message)
    }

    #[test]
    fn all_is_not_the_choices_of_another_report() {
        assert_eq!(given(listed("b", true), "\n").unwrap_err(), "Choose values of Host: another report lists them.");
        assert_eq!(given(listed("b", true), "x\ny").unwrap(), ["x\ny"]);
        assert_eq!(given(listed("a", true), "\n").unwrap(), ["\n"]);
    }

    #[test]
    fn all_is_no_value_for_a_report_that_takes_one_and_has_no_default() {
        assert_eq!(given(listed("a", false), "\n").unwrap_err(), "Choose one value of Host.");
        assert_eq!(given(listed("a", false), "x").unwrap(), ["x"]);
        assert!(given(Parameter { default: "x".to_owned(), ..listed("a", false) }, "\n").unwrap().is_empty());
    }
}
