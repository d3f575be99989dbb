//! What operators see: the console, metrics and traces.

mod console;
mod metrics;
mod traces;
