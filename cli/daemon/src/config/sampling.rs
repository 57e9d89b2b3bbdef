//! The `[sampling]` section: what tracing clients are told to sample.
use super::document::Section;
use super::values;
use metlog_listener::sampling::SamplingConfig;
use metlog_listener::sampling::adaptive::Goal;
use std::path::Path;

/// Reads the section. Relative paths are resolved against `folder`.
pub(super) fn read(root: &mut Section<'_>, folder: &Path) -> SamplingConfig {
    let mut section = root.section("sampling");
    let usual = Goal::default();
    let mut number = |key: &'static str, bounds| section.read(key, values::number(bounds));
    let goal = Goal {
        target_per_second: number("target_per_second", 0.001..=1e6).unwrap_or(usual.target_per_second),
        lower_bound_per_second: number("lower_bound_per_second", 0.0..=1e6).unwrap_or(usual.lower_bound_per_second),
        initial_probability: number("initial_probability", 0.0..=1.0).unwrap_or(usual.initial_probability),
        least_probability: number("least_probability", 0.0..=1.0).unwrap_or(usual.least_probability),
    };
    let is_adaptive = section.read("adaptive", values::boolean).unwrap_or(false);
    let config = SamplingConfig {
        strategies: section.read("strategies", values::path).map(|file| folder.join(file)),
        probability: section
            .read("probability", values::number(0.0..=1.0))
            .unwrap_or(SamplingConfig::default().probability),
        adaptive: is_adaptive.then_some(goal),
    };
    section.finish();
    config
}
