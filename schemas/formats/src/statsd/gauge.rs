//! The two meanings of a gauge value with a sign. If a gauge is 20, the line `temp:-5|g` makes it 15 in etsy's statsd,
//! which adds the value, but -5 in DogStatsD, which sets the gauge.
use super::{MetricKind, Sample, Value};
use crate::Revision;

/// How signed gauge values are interpreted. A journal must be replayed in the mode in which it was written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum GaugeDeltas {
    /// A signed value is always added to the gauge. This is the default, because journals of metlog 0.1 were written in
    /// this mode.
    #[default]
    Etsy,
    /// A signed value always sets the gauge.
    Dogstatsd,
    /// A signed value is added to the gauge, except that a minus is [ambiguous](Value::Negative) in a line with sections
    /// that only DogStatsD defines (see [`Sample::is_dogstatsd`]). A client that sets a gauge writes no plus.
    Auto,
}

impl GaugeDeltas {
    /// All modes, with their names in the configuration.
    pub const ALL: [(&'static str, GaugeDeltas); 3] =
        [("auto", GaugeDeltas::Auto), ("etsy", GaugeDeltas::Etsy), ("dogstatsd", GaugeDeltas::Dogstatsd)];

    /// The mode's name in the configuration.
    pub const fn name(self) -> &'static str {
        match self {
            GaugeDeltas::Auto => "auto",
            GaugeDeltas::Etsy => "etsy",
            GaugeDeltas::Dogstatsd => "dogstatsd",
        }
    }

    /// Looks up a mode by name.
    pub fn named(name: &str) -> Option<GaugeDeltas> {
        GaugeDeltas::ALL.into_iter().find(|(known, _)| *known == name).map(|(_, found)| found)
    }

    /// Gives a signed gauge value the meaning that it has in this mode, under the rules of `revision`.
    #[inline]
    pub(super) fn apply<'a>(self, revision: Revision, sample: Sample<'a>) -> Sample<'a> {
        let (MetricKind::Gauge, Value::Delta(number)) = (sample.kind, sample.value) else { return sample };
        let value = match self {
            GaugeDeltas::Etsy => return sample,
            GaugeDeltas::Dogstatsd => Value::Number(number),
            GaugeDeltas::Auto if !sample.is_dogstatsd => return sample,
            GaugeDeltas::Auto if revision < Revision::Sixth => Value::Number(number),
            GaugeDeltas::Auto if number.is_sign_negative() => Value::Negative(number),
            GaugeDeltas::Auto => return sample,
        };
        Sample { value, ..sample }
    }
}

/// True if a section of a line (the text after a `|`) is one that only DogStatsD defines: tags, a timestamp, a
/// container ID, external data or a cardinality.
pub(super) fn is_dogstatsd_section(section: &[u8]) -> bool {
    match section {
        [b'T', digits @ ..] => !digits.is_empty() && digits.iter().all(u8::is_ascii_digit),
        _ => [&b"#"[..], b"c:", b"e:", b"card:"].iter().any(|begin| section.starts_with(begin)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Annotation, Lines, Reason, parse};
    use super::*;

    /// Applies lines to a single gauge.
    struct Played(GaugeDeltas, f64);

    impl Lines for Played {
        fn sample(&mut self, sample: Sample<'_>) {
            match self.0.apply(Revision::default(), sample).value {
                Value::Number(value) | Value::Negative(value) => self.1 = value,
                Value::Delta(delta) => self.1 += delta,
                Value::Member(member) => panic!("{member:?}"),
            }
        }
        fn message(&mut self, _: &Annotation<'_>) {}
        fn bad(&mut self, line: &[u8], reason: Reason) {
            panic!("{reason:?}: {}", String::from_utf8_lossy(line));
        }
    }

    fn check(line: &str, auto: f64) {
        let three = [line; 3].join("\n");
        for (deltas, expected) in
            [(GaugeDeltas::Auto, auto), (GaugeDeltas::Etsy, -15.0), (GaugeDeltas::Dogstatsd, -5.0)]
        {
            let mut gauge = Played(deltas, 0.0);
            parse(three.as_bytes(), &mut gauge);
            assert_eq!(gauge.1.to_bits(), expected.to_bits(), "{line} three times, {deltas:?}");
        }
    }

    #[test]
    fn a_gauge_with_a_sign_three_times() {
        for of_etsy in ["temp:-5|g", "temp:-5|g|@0.5", "temp;room=a:-5|g", "temp:-5|g|future", "temp:-5|g|Tx"] {
            check(of_etsy, -15.0);
        }
        for of_dogstatsd in [
            "temp:-5|g|#room:a",
            "temp:-5|g|#",
            "temp:-5|g|@1|#room:a",
            "temp:-5|g|T1656581400",
            "temp:-5|g|c:ci-2f4a",
            "temp:-5|g|e:it-false",
            "temp:-5|g|card:low",
            "temp:-5|g|#room:a|c:ci-2f4a",
        ] {
            check(of_dogstatsd, -5.0);
        }
    }

    #[test]
    fn a_plus_with_tags_adds_except_in_old_journals() {
        let sample =
            |value| Sample { name: b"a", tags: b"k:v", kind: MetricKind::Gauge, value, rate: 1.0, is_dogstatsd: true };
        for (revision, sent, expected) in [
            (Revision::Sixth, 4.0, Value::Delta(4.0)),
            (Revision::Sixth, -4.0, Value::Negative(-4.0)),
            (Revision::Fifth, 4.0, Value::Number(4.0)),
            (Revision::Fifth, -4.0, Value::Number(-4.0)),
        ] {
            assert_eq!(GaugeDeltas::Auto.apply(revision, sample(Value::Delta(sent))), sample(expected));
        }
    }

    #[test]
    fn what_begins_another_value_is_no_section_of_dogstatsd() {
        let mut gauge = Played(GaugeDeltas::Auto, 0.0);
        parse(b"temp:-5|g:-5|g:-5|g", &mut gauge);
        assert_eq!(gauge.1.to_bits(), (-15.0f64).to_bits());
    }

    #[test]
    fn each_has_its_name() {
        for (name, deltas) in GaugeDeltas::ALL {
            assert_eq!((deltas.name(), GaugeDeltas::named(name)), (name, Some(deltas)));
        }
        assert_eq!((GaugeDeltas::named("statsd"), GaugeDeltas::default()), (None, GaugeDeltas::Etsy));
    }
}
