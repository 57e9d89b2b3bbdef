//! Programs written against a release still compile. These tests pass by compiling.
mod paths;
mod signatures;
