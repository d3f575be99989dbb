//! What operators see: the console, logs, metrics and traces.

mod console;
mod console_follower;
mod logs;
mod metrics;
mod modules;
mod traces;
