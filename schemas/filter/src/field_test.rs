//! Evaluates a [`FieldTest`], in memory and as SQL.
use crate::expression::{FieldTest, Literal, Test, Wanted};
use crate::short_name::{is_named, unnumbered};
use crate::units::{self, Dimension, Unit};
use arrow::array::{Array, AsArray};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::Float64Type;
use metlog_model::sql;
use std::borrow::Cow;

/// The SQL function that applies a [`FieldTest`] to a map: `field_matches(fields, 'route', '=', '/pay')`.
pub const BY_NAME: &str = "field_matches";

impl FieldTest {
    /// Returns the test for the values of the field with this key, or `None` if that field is not meant.
    pub(crate) fn of_key(&self, key: &str) -> Option<Cow<'_, Test>> {
        if let Wanted::Plain(test) = &self.wanted {
            return is_named(&self.name, key).then_some(Cow::Borrowed(test));
        }
        let (stem, unit) = units::split(unnumbered(key))?;
        (is_named(&self.name, stem) || is_named(&self.name, key)).then(|| self.in_unit(Some(unit)))?
    }

    /// Returns the test for values that are numbers of `unit`, or `None` if the bound cannot be converted to it.
    pub(crate) fn in_unit(&self, unit: Option<Unit>) -> Option<Cow<'_, Test>> {
        Some(match &self.wanted {
            Wanted::Plain(test) => Cow::Borrowed(test),
            Wanted::WithUnit(order) => Cow::Owned(Test::Order(*order, Literal::Number(unit?.read(&self.value)?))),
        })
    }

    /// Returns the unit in which the values of this key are compared, if each of them must name its own, as `2s` does.
    fn unit_of_texts(&self, key: &str) -> Option<Unit> {
        let is_meant = matches!(self.wanted, Wanted::WithUnit(_)) && is_named(&self.name, key);
        (is_meant && self.of_key(key).is_none()).then(|| Dimension::from_text(&self.value).map(Unit::usual))?
    }

    /// True if the field with this key is among those that are tested.
    pub fn covers(&self, key: &str) -> bool {
        self.of_key(key).is_some() || self.unit_of_texts(key).is_some()
    }

    /// True if the field is among those that are tested, and passes.
    pub(crate) fn passes(&self, key: &str, value: &str) -> bool {
        if let Some(test) = self.of_key(key) {
            return test.passes(value);
        }
        let amount = self.unit_of_texts(key).and_then(|unit| self.in_unit(Some(unit)).zip(unit.read(value)));
        amount.is_some_and(|(test, amount)| test.passes_double(amount))
    }

    /// True if the outcome of this key's values follows from the values as doubles.
    pub fn is_numeric(&self, key: &str) -> bool {
        matches!(self.of_key(key).as_deref(), Some(Test::Order(_, Literal::Number(_))))
    }

    /// Returns whether each of these values of one key passes. They are texts, or doubles if the test
    /// [is numeric](FieldTest::is_numeric). Returns `None` for other values, and for a key that is not covered.
    pub fn outcomes(&self, key: &str, values: &dyn Array) -> Option<Vec<bool>> {
        let test = self.of_key(key);
        if let Some(texts) = values.as_string_opt::<i32>().filter(|_| self.covers(key)) {
            let passes = |text| test.as_ref().map_or_else(|| self.passes(key, text), |test| test.passes(text));
            return Some(texts.iter().map(|text| text.is_some_and(passes)).collect());
        }
        let (numbers, test) = values.as_primitive_opt::<Float64Type>().zip(test).filter(|_| self.is_numeric(key))?;
        Some(numbers.iter().map(|number| number.is_some_and(|number| test.passes_double(number))).collect())
    }

    /// Returns, for each map, whether any field passes. Returns `None` unless the column has maps of texts.
    pub fn select(&self, maps: &dyn Array) -> Option<BooleanBuffer> {
        let maps = maps.as_map_opt()?;
        let keys = maps.keys().as_string_opt::<i32>()?;
        let values = maps.values().as_string_opt::<i32>()?;
        let passes = |at: usize| values.is_valid(at) && self.passes(keys.value(at), values.value(at));
        let ends = maps.value_offsets();
        let has_one = |row: usize| maps.is_valid(row) && (ends[row] as usize..ends[row + 1] as usize).any(passes);
        Some(BooleanBuffer::collect_bool(maps.len(), has_one))
    }

    /// Returns the condition on the column `map`, which is never null.
    pub(crate) fn sql(&self, map: &str) -> String {
        let arguments = [self.name.as_str(), self.operator.sign(), &self.value].map(sql::string);
        format!("{BY_NAME}({map}, {})", arguments.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use crate::Operator;
    use crate::expression::{FieldTest, Order, Wanted};
    use arrow::array::StringArray;

    #[test]
    fn a_bound_with_a_unit_takes_the_unit_from_the_key_or_from_the_value() {
        let (name, value) = ("took".to_owned(), "1.5s".to_owned());
        let test = FieldTest { name, operator: Operator::Greater, value, wanted: Wanted::WithUnit(Order::Greater) };
        for (key, value, expected) in [
            ("took_ms", "1501", true),
            ("tookMs", "1501", true),
            ("tookMs", "1500", false),
            ("took", "2s", true),
            ("db.took", "1m 30s", true),
            ("took", "900ms", false),
            ("took", "9000", false),
            ("mistook", "2s", false),
        ] {
            assert_eq!(test.passes(key, value), expected, "{key}={value}");
            let outcomes = test.outcomes(key, &StringArray::from(vec![value]));
            assert_eq!(outcomes.is_some_and(|passes| passes[0]), expected, "{key}={value}");
        }
    }
}
