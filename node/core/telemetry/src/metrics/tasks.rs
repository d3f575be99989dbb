//! Metrics with a series for each timer and handler of an active module.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use balsa_engine::measure::RunMeter;
use balsa_engine::wasm::{Module, TaskMeter};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Unit;

use super::Shown;
use crate::measure::OwnedLabels;

#[derive(Debug, Default)]
pub(super) struct Tasks(ArcSwap<Vec<(OwnedLabels<3>, Arc<TaskMeter>)>>);

impl Tasks {
    pub(super) fn set(&self, modules: &[&Module]) {
        let tasks = modules.iter().flat_map(|module| {
            module.tasks().map(move |task| {
                let labels =
                    [("module", module.name()), ("kind", task.kind), ("name", &*task.name)];
                (labels.map(|(label, value)| (label, value.to_owned())), task.meter.clone())
            })
        });
        self.0.store(Arc::new(tasks.collect()));
    }
}

impl Collector for Tasks {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let tasks = self.0.load();
        if tasks.is_empty() {
            return Ok(());
        }
        let help = "Runs of timers and handlers, by outcome. Every node runs them all.";
        let mut family = encoder.encode_descriptor("task_runs", help, None, MetricType::Counter)?;
        for (labels, meter) in tasks.iter() {
            for (outcome, count) in meter.outcomes() {
                let [module, kind, name] = labels.clone();
                let labels = [module, kind, name, ("outcome", outcome.to_owned())];
                ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
            }
        }
        let mut encode =
            |name: &str, help: &str, unit: Option<Unit>, of: fn(&RunMeter) -> Shown| {
                let mut family =
                    encoder.encode_descriptor(name, help, unit.as_ref(), MetricType::Histogram)?;
                for (labels, meter) in tasks.iter() {
                    of(&meter.runs).encode(family.encode_family(labels)?)?;
                }
                fmt::Result::Ok(())
            };
        let help = "Execution of a timer or handler in the module.";
        encode("task_run", help, Some(Unit::Seconds), |it| Shown::seconds(&it.time))?;
        let help = "Fuel used by a timer or handler.";
        encode("task_run_fuel", help, None, |it| Shown::plain(&it.fuel))?;
        let help = "Linear memory after a timer or handler.";
        encode("task_run_memory", help, Some(Unit::Bytes), |it| Shown::plain(&it.memory))
    }
}
