//! The components that views are built from. Each is server-rendered HTML or SVG that works without scripts. With
//! scripts, time series charts also show values and support dragging.
pub(crate) mod alert;
pub(crate) mod bars;
pub mod block;
pub mod chart;
pub(crate) mod chart_kinds;
pub(crate) mod colour;
pub(crate) mod durations;
pub(crate) mod flow;
pub(crate) mod heat;
pub(crate) mod marks;
pub(crate) mod measure;
pub(crate) mod messages;
pub(crate) mod patterns;
pub(crate) mod pivot;
pub(crate) mod save;
pub(crate) mod scope;
pub(crate) mod scroll;
pub(crate) mod search;
pub(crate) mod source;
pub mod spark;
pub(crate) mod style;
pub(crate) mod submission;
pub(crate) mod suggest;
pub mod table;
