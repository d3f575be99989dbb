//! Marks in the code, by which the simulator learns what a node does.
//!
//! Only builds with debug assertions contain them, and only the simulator observes them.

use std::sync::OnceLock;

use balsa_protocol::ids::NodeId;
use balsa_protocol::raft::{Entry, LogId};

macro_rules! marks {
    ($($mark:ident $name:literal,)*) => {
        /// A rare path of a node. The simulator's long test fails if one is never reached.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mark { $(#[doc = $name] $mark),* }

        impl Mark {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$mark),*];

            /// Its name in the simulator's report.
            pub fn name(self) -> &'static str {
                match self { $(Self::$mark => $name),* }
            }
        }
    };
}

marks! {
    // Leaders
    FastElection "election without a timeout",
    LeadershipTransferred "leadership transferred",
    StuckLeader "stuck leader hands over",
    LateLeader "leader with late answers hands over",
    UnreachableLeader "unreachable leader hands over",
    LeaderYields "restarted leader lets others stand first",
    ElectionPostponed "election postponed after a slow sync",
    LateAnswers "late answers logged",
    AnswerAfterLease "heartbeat answered after its lease",
    DiskHangs "disk found to hang",

    // Time
    ClockWrong "clock found wrong",
    TimeAwaited "new leader waits for the time",
    TimeRenewed "log time renewed after an outage",

    // Starts
    CatchUpRestarted "start catches up with another leader",
    JoinedAgain "forgotten learner joins again",

    // Restored volumes
    CopyNoticed "restored node waits",
    CopyReplaced "restored node joins as a new member",
    CopyRecovered "cluster recovered from a running node",

    // The log
    LogTrimmed "log trimmed",
    MemberLeftBehind "member left behind by the log",
    TornWrite "torn write truncated",
    LogEndLost "end of a log found lost",
    VoteWithheld "vote withheld for lost entries",
    LogRegained "lost entries regained",
    LogFoundDamaged "running node finds its log damaged",
    LogSetAside "damaged log set aside",
    EntriesTakenBack "entries of a damaged log taken back",
    EntriesFetched "lost entries fetched without a leader",
    LogFailed "log failed",

    // The state
    SnapshotSent "snapshot sent",
    SnapshotReceived "snapshot received",
    NoSnapshotSource "no member gives a snapshot",
    StateHealed "state healed",
    UncommittedEntriesKept "uncommitted entries kept beyond a snapshot",
    EntryContradicted "entry contradicted by a snapshot",
    ReaderEnded "slow reader of the state ended",
    StateCompacted "state compacted",
    BallastFreed "ballast freed",

    // Commands
    GrowthRefused "growth refused",
    BudgetSpent "budget of a full disk spent",
    LeaderlessRefusal "call refused without a leader",
    CallOverdue "overdue call refused",
    KeysEvicted "expired keys deleted",
    FingerprintEvicted "fingerprint of a key evicted",
    ResponsesEvicted "old responses deleted",
    LateRetryRefused "late retry refused",
    LostKeyRefused "key from before a restore refused",
    AnswerHeld "answer of an effect held",

    // Members
    MoveStored "move of a member stored",
    OldDirectoryRetired "old directory retired",
    LearnerAdmitted "learner admitted",
    LearnerPromoted "learner promoted",
    VoterRemoved "voter removed",
    RemovalUnconfirmed "removal not confirmed by a majority",
    JointCompleted "joint membership completed",
}

/// What a node has done, or is about to promise to another.
#[derive(Debug, Clone, Copy)]
pub enum Event<'a> {
    /// It is on a rare path.
    Reached(Mark),
    /// It has read its data directory, and starts Raft.
    Opened(Stored),
    /// It grants its vote, or asks for votes.
    Voted(Ballot),
    /// It has won this term.
    Leads(u64),
    /// It tells a leader that its log is durable up to this entry.
    Acknowledged(LogId),
    /// It applies this entry.
    Applies(&'a Entry),
    /// It has logged this apply version.
    UsesVersion(u32),
    /// It has found that the states of nodes differ.
    Diverged,
}

/// What a node has found in its data directory.
#[derive(Debug, Clone, Copy)]
pub struct Stored {
    /// Its id.
    pub node: NodeId,
    /// The term of its vote.
    pub term: u64,
    /// The last entry of its state.
    pub applied: Option<LogId>,
    /// The last entry of its log.
    pub last: Option<LogId>,
    /// The last entry that it knows it has lost.
    pub lost: Option<LogId>,
}

/// A vote for a candidate.
#[derive(Debug, Clone, Copy)]
pub struct Ballot {
    /// The term that the candidate wants to lead.
    pub term: u64,
    /// Its id.
    pub candidate: NodeId,
    /// The last entry of its log.
    pub last: Option<LogId>,
}

static OBSERVER: OnceLock<fn(Event<'_>)> = OnceLock::new();

/// Gives all events of this process to `observer`. Returns false if this build has no marks, or
/// the process has an observer already.
pub fn observe(observer: fn(Event<'_>)) -> bool {
    cfg!(debug_assertions) && OBSERVER.set(observer).is_ok()
}

impl Event<'_> {
    /// Tells the observer, if there is one.
    #[inline]
    pub fn note(self) {
        if cfg!(debug_assertions)
            && let Some(observer) = OBSERVER.get()
        {
            observer(self);
        }
    }
}

impl Mark {
    /// Tells the observer, if there is one.
    #[inline]
    pub fn note(self) {
        Event::Reached(self).note();
    }
}
