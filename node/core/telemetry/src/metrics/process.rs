//! The usual metrics of a process, read from `/proc` on each scrape. Only Linux has most of them.

use std::fmt;
use std::fs;

use balsa_engine::platform;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use rustix::process::{Resource, getrlimit};

/// The kernel's unit of CPU time (`USER_HZ`) on all supported platforms.
const TICKS_PER_SECOND: f64 = 100.0;

/// This process.
#[derive(Debug)]
pub(super) struct Process;

/// A field of `/proc/self/stat`, numbered as in proc(5).
fn stat(field: usize) -> Option<f64> {
    let text = fs::read_to_string(platform::current().proc_path("self/stat")?).ok()?;
    // The second field is the program's name in parentheses, which may contain spaces.
    text.rsplit_once(") ")?.1.split(' ').nth(field - 3)?.parse().ok()
}

fn cpu_seconds() -> Option<f64> {
    Some((stat(14)? + stat(15)?) / TICKS_PER_SECOND)
}

/// Seconds since 1970. The kernel counts from the boot of the machine.
fn started_seconds() -> Option<f64> {
    let machine = fs::read_to_string(platform::current().proc_path("stat")?).ok()?;
    let machine = machine.lines().find_map(|line| line.strip_prefix("btime "))?;
    Some(machine.parse::<f64>().ok()? + stat(22)? / TICKS_PER_SECOND)
}

impl Collector for Process {
    #[expect(clippy::cast_precision_loss, reason = "small numbers")]
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let resident = stat(24).map(|pages| pages * rustix::param::page_size() as f64);
        let open = platform::current().proc_path("self/fd").and_then(|dir| fs::read_dir(dir).ok());
        let open = open.map(|files| files.count() as f64);
        let max = getrlimit(Resource::Nofile).current.map(|max| max as f64);
        let gauges = [
            ("resident_memory", "Resident memory.", Some(Unit::Bytes), resident),
            ("virtual_memory", "Address space, mostly unused.", Some(Unit::Bytes), stat(23)),
            ("threads", "Threads.", None, stat(20)),
            ("start_time", "Start time, since 1970.", Some(Unit::Seconds), started_seconds()),
            ("open_fds", "Open file descriptors.", None, open),
            ("max_fds", "Limit of open file descriptors.", None, max),
        ];
        for (name, help, unit, value) in gauges {
            let Some(value) = value else { continue };
            let metric = encoder.encode_descriptor(name, help, unit.as_ref(), MetricType::Gauge)?;
            ConstGauge::new(value).encode(metric)?;
        }
        let Some(seconds) = cpu_seconds() else { return Ok(()) };
        let help = "User and system CPU time.";
        let metric =
            encoder.encode_descriptor("cpu", help, Some(&Unit::Seconds), MetricType::Counter)?;
        ConstCounter::new(seconds).encode(metric)
    }
}
