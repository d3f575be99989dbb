//! Keeps a review within its time, its half of a core and the disk, and reports its progress.

use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use balsa_protocol::admin::StageKind;
use balsa_review::{Stage, Urgency, Watcher};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::base::Volume;

/// After working this long, a review rests for as long as it has worked. So it takes half a core,
/// and a client's call seldom waits behind it.
const STINT: Duration = Duration::from_micros(500);
const REST_MAX: Duration = Duration::from_secs(1);
/// For how long a hotfix runs background work that a rollback can undo.
const HOTFIX_WORK_TIME: Duration = Duration::from_secs(10);
/// Between two reports of progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// Between two looks at the free space.
const SPACE_INTERVAL: Duration = Duration::from_millis(20);

const LATE: &str = "its time was over";
const SKIPPED: &str = "the trial was skipped, so it got only 10 s";
const NO_ROOM: &str = "the node's disk has too little room besides its reserve";

/// The last stage of a review. It closes when nobody waits for the review any more.
pub(crate) type Progress = watch::Sender<Option<balsa_protocol::Stage>>;

pub(super) struct Watch {
    volume: Arc<Volume>,
    urgency: Urgency,
    begun: Instant,
    deadline: Option<Instant>,
    progress: Progress,
    times: Mutex<Times>,
}

#[derive(Default)]
struct Times {
    /// When the present stint began.
    rested: Option<Instant>,
    /// When the background work began.
    working: Option<Instant>,
    next_look: Option<Instant>,
    next_report: Option<(Instant, StageKind)>,
}

impl Watch {
    /// Only a review with the usual urgency rests.
    pub(super) fn new(
        volume: &Arc<Volume>,
        urgency: Urgency,
        deadline: Option<Instant>,
        progress: Progress,
    ) -> Arc<Self> {
        Arc::new(Self {
            volume: volume.clone(),
            urgency,
            begun: Instant::now(),
            deadline,
            progress,
            times: <_>::default(),
        })
    }

    /// For the thread of the review.
    pub(super) fn watcher(self: &Arc<Self>) -> Watcher {
        let watch = self.clone();
        Arc::new(move |stage, uses_disk| watch.check(stage, uses_disk).map_err(String::from))
    }

    pub(super) fn report_waiting(&self, waited: Duration) {
        let text = || format!("waiting for other reviews, for {} s", waited.as_secs());
        self.report(&mut self.times.lock(), Instant::now(), StageKind::Rehearsing, text);
    }

    pub(super) fn report_listening(&self) {
        let text = || "collecting the cluster's own calls".to_owned();
        self.report(&mut self.times.lock(), Instant::now(), StageKind::Trial, text);
    }

    pub(super) fn report_refill(&self, entries_left: u64) {
        let text = || format!("looking for calls in the log, {entries_left} entries left");
        self.report(&mut self.times.lock(), Instant::now(), StageKind::Trial, text);
    }

    fn check(&self, stage: Stage<'_>, uses_disk: bool) -> Result<(), &'static str> {
        let now = Instant::now();
        if self.progress.is_closed() || self.deadline.is_some_and(|deadline| now >= deadline) {
            return Err(LATE);
        }

        let mut times = self.times.lock();
        if self.urgency == Urgency::Hotfix
            && matches!(stage, Stage::Working(..))
            && now - *times.working.get_or_insert(now) > HOTFIX_WORK_TIME
        {
            return Err(SKIPPED);
        }
        let needed_bytes = match stage {
            Stage::Copying(write) => Some(write.bytes),
            // Clients fill the disk too, and a review gives way to them.
            _ => (uses_disk && times.next_look.is_none_or(|next| next <= now)).then_some(0),
        };
        if let Some(bytes) = needed_bytes {
            if !self.volume.space().fits_review(bytes) {
                return Err(NO_ROOM);
            }
            times.next_look = Some(now + SPACE_INTERVAL);
        }

        let kind = match stage {
            Stage::Calling(_) | Stage::Timers | Stage::Invariant => StageKind::Trial,
            _ => StageKind::Rehearsing,
        };
        // `balsa module push` gives up on a stage whose text never changes.
        let text = || format!("{stage} ({} s)", (now - self.begun).as_secs());
        self.report(&mut times, now, kind, text);

        let worked = now - *times.rested.get_or_insert(now);
        if self.urgency == Urgency::Normal && worked >= STINT {
            sleep(worked.min(REST_MAX));
            times.rested = Some(Instant::now());
        }
        Ok(())
    }

    fn report(
        &self,
        times: &mut Times,
        now: Instant,
        kind: StageKind,
        text: impl FnOnce() -> String,
    ) {
        if times.next_report.is_none_or(|(next, last_kind)| next <= now || kind != last_kind) {
            times.next_report = Some((now + REPORT_INTERVAL, kind));
            let text = format!("rehearsing: {}", text());
            self.progress.send_replace(Some(balsa_protocol::Stage { kind, text }));
        }
    }
}
