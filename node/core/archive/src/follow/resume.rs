//! Finds the history to continue, or begins one.

use std::collections::BTreeSet;

use balsa_engine::clock::wall_clock_ms;
use balsa_protocol::admin::LogPosition;
use tokio::time::sleep;

use super::ends::End;
use super::lineage::Standing;
use super::state::{Job, Known, Restorable};
use super::tail::Tail;
use super::{Archiver, Gap, SourceError, Stopped, blocking};
use crate::fork::Fork;
use crate::head::Head;
use crate::seal::{Keys, Seal};
use crate::{Backup, Error, Folder, History, Input, LogFile, Name};

/// The history of a cluster that reaches furthest.
enum Found {
    Nothing,
    Open(Folder, Box<Head>),
    /// `end_ms` is the last log time that it has, if any.
    Closed {
        why: String,
        end_ms: Option<u64>,
    },
}

/// What a writer's heads take over from earlier ones, whichever history they go to.
#[derive(Default)]
struct Heritage {
    fork: Fork,
    homes: Vec<u64>,
}

impl Heritage {
    fn of(end: &End) -> Self {
        let homes = end.head.as_ref().map(|head| head.homes.clone());
        Self { fork: end.fork(), homes: homes.unwrap_or_default() }
    }

    fn pass_to(self, head: Head) -> Head {
        Head { fork: self.fork, homes: self.homes, ..head }
    }
}

impl Archiver {
    /// `ended` is where the source could not go on, and why.
    pub(super) async fn open(&self, ended: Option<(Head, String)>) -> Result<Tail<'_>, Stopped> {
        let cluster_id = &self.now().await?.cluster_id;
        let (mut found, mut heritage) = self.find(cluster_id).await?;
        if matches!(found, Found::Nothing) && self.await_end_of_original(cluster_id).await? {
            (found, heritage) = self.find(cluster_id).await?;
        }
        // Another writer may have archived what this one has missed.
        let goes_on = |head: &Head| {
            let own = ended.as_ref().filter(|(last, _)| last.end.cluster_id == *cluster_id);
            own.is_none_or(|(last, _)| head.end.index > last.end.index)
        };
        let (mut why, mut end_ms) = match found {
            Found::Open(folder, head) if goes_on(&head) => {
                return Ok(self.tail(folder, heritage.pass_to(*head), false));
            }
            Found::Closed { why, end_ms } => (Some(why), end_ms),
            _ => (None, None),
        };
        let others = self.retry(Job::Log, || self.folders()).await?;
        let start = self.now().await?;
        let last_gap = ended.as_ref().and_then(|(last, _)| last.gap.clone());
        if let Some((last, cause)) = ended {
            let is_own = last.end.cluster_id == start.cluster_id;
            (why, end_ms) = (Some(cause), is_own.then_some(last.idle_ms));
        }
        let open = |(from_ms, why)| Gap::open(from_ms, start.time_ms, why, last_gap.as_ref());
        let gap = end_ms.zip(why.clone()).map(open);
        if let Some(why) = why {
            self.report.warn(&format!("{why}; the archive begins anew with a backup"));
        }
        let nameless = |_| SourceError::Refused("the node has no cluster id".into());
        // It sorts after all others, even if the clock was set back.
        let begun_ms = others.iter().map(|it| it.begun_ms + 1).fold(wall_clock_ms(), u64::max);
        let folder = Folder::new(begun_ms, start.cluster_id.parse().map_err(nameless)?);
        let mut tail = self.tail(folder, heritage.pass_to(self.head(start, gap)), true);
        tail.finish().await?;
        Ok(tail)
    }

    /// The same without waiting, if there is a history to continue and nothing fails.
    pub(super) async fn resume(&self) -> Option<Tail<'_>> {
        let now = self.now().await.ok()?;
        let end = loop {
            let candidates = self.candidates(&now.cluster_id).await.ok()?;
            let standing = self.closest(candidates).await.ok()?;
            let Standing { end, turn, .. } = standing.filter(|it| it.why_fork().is_none())?;
            self.make_room(&end).await.ok()?;
            if turn.take_next(&self.store, &end.folder, &now).await.ok()? {
                break end;
            }
            sleep(self.options.pause()).await;
        };

        let Found::Open(folder, head) = self.examine(&end).await.ok()? else { return None };
        Some(self.tail(folder, Heritage::of(&end).pass_to(*head), false))
    }

    pub(super) async fn now(&self) -> Result<LogPosition, SourceError> {
        Ok(self.receive(None, None).await?.0.start.unwrap_or_default())
    }

    fn head(&self, end: LogPosition, gap: Option<Gap>) -> Head {
        let seal = fingerprint(&self.options.seal);
        Head { idle_index: end.index, idle_ms: end.time_ms, end, seal, gap, ..Head::default() }
    }

    fn tail(&self, folder: Folder, head: Head, is_new: bool) -> Tail<'_> {
        self.report.update(|known| {
            *known = Known {
                now_ms: head.idle_ms,
                written: head.end.index,
                reach: Restorable { index: head.idle_index, time_ms: head.idle_ms },
                inherited: Name::parse(&head.backup),
                sized_backup: head.sized_backup(),
                lacks_backup: is_new,
                gap: head.gap.clone(),
                requires_peer_tls: head.requires_peer_tls,
                ..Known::default()
            };
        });
        Tail::new(self, folder, head)
    }

    /// Takes the turn at the cluster's history, unless this writer must begin a fork.
    async fn find(&self, cluster_id: &str) -> Result<(Found, Heritage), Stopped> {
        let prepare = || async { Ok(self.store.prepare().await?) };
        loop {
            let Some(standing) = self.await_standing(cluster_id).await? else {
                self.retry(Job::Log, prepare).await?;
                return Ok((Found::Nothing, Heritage::default()));
            };
            let end = &standing.end;
            let turn = &standing.turn;
            if let Some(why) = standing.why_fork() {
                self.retry(Job::Log, prepare).await?;
                let heritage = Heritage { fork: self.fork_from(&standing), homes: Vec::new() };
                return Ok((Found::Closed { why: why.into(), end_ms: end.time_ms() }, heritage));
            }

            self.retry(Job::Log, || self.make_room(end)).await?;
            let place = self.unique_place().await?;
            if self.retry(Job::Log, || turn.take_next(&self.store, &end.folder, &place)).await? {
                return Ok((self.retry(Job::Log, || self.examine(end)).await?, Heritage::of(end)));
            }
            sleep(self.options.pause()).await;
        }
    }

    /// The disk may be full.
    async fn make_room(&self, end: &End) -> Result<(), Error> {
        if self.options.gives_up || self.store.prepare().await.is_err() {
            self.prune(&self.histories(&end.folder, end.fork()).await?).await?;
            self.store.prepare().await?;
        }
        Ok(())
    }

    async fn examine(&self, end: &End) -> Result<Found, Error> {
        let folder = end.folder.clone();
        match end.head.clone() {
            Some(head) if head.seal != fingerprint(&self.options.seal) => {
                let why = "the recipients or the compression have changed".into();
                let open_since = head.gap.filter(|gap| gap.is_open).map(|gap| gap.from_ms);
                Ok(Found::Closed { why, end_ms: open_since.or(Some(head.idle_ms)) })
            }
            head if matches!(self.options.seal, Seal::Plain) => self.read_end(folder, head).await,
            head => self.by_head(folder, head).await,
        }
    }

    async fn by_head(&self, folder: Folder, head: Option<Head>) -> Result<Found, Error> {
        if let Some(head) = head {
            return Ok(Found::Open(folder, Box::new(head)));
        }
        let why =
            format!("the head of {} is missing or damaged", self.store.show(&folder.to_string()));
        Ok(Found::Closed { why, end_ms: self.history(folder).await?.end().map(|it| it.time_ms) })
    }

    /// A plain history is continued after its last file, whichever release has written that.
    async fn read_end(&self, folder: Folder, head: Option<Head>) -> Result<Found, Error> {
        let history = self.history(folder.clone()).await?;
        let Some(name) = history.logs.last() else { return self.by_head(folder, head).await };
        let key = folder.key_of(name);
        let gap = head.as_ref().and_then(|head| head.gap.clone());
        if let Some(backup) = history.backups.last() {
            let store = self.store.clone();
            let key = folder.key_of(backup);
            let open =
                move || Backup::open(Input::stored(&store, &key, &Keys::default())?).map(drop);
            if let Err(error) = blocking(open).await {
                return Ok(Found::Closed { why: error.to_string(), end_ms: Some(backup.time_ms) });
            }
        }
        let file = self.store.get(&key).await?;
        let why = match blocking(move || LogFile::decode(&file)).await {
            Ok(log) if log.name() == *name && log.end().cluster_id == folder.cluster_id => {
                let head = head.filter(|head| head.end == *log.end());
                let head = head.unwrap_or_else(|| self.head(log.end().clone(), gap));
                return Ok(Found::Open(folder, Box::new(head)));
            }
            Ok(_) => "it has the content of another file".into(),
            Err(why) => why,
        };
        let before = history.logs.iter().nth_back(1).or(history.backups.first());
        let why = format!("{}: {why}", self.store.show(&key));
        Ok(Found::Closed { why, end_ms: before.map(|it| it.time_ms) })
    }

    /// Of all clusters, oldest first.
    async fn folders(&self) -> Result<Vec<Folder>, Error> {
        Ok(Folder::list(&self.store).await?)
    }

    async fn history(&self, folder: Folder) -> Result<History, Error> {
        let name = folder.to_string();
        let empty = History::new(self.store.show(&name), folder, []);
        // A busy week has 150 000 files, which take far less memory once they are parsed.
        let history = self.store.fold(&name, empty, |history, page| {
            history.add(page.files);
        });
        let history = history.await?;
        Ok(blocking(|| history.sorted()).await)
    }

    /// The history in `own`, and the others of its fork. Those of a copy or an original are not
    /// this writer's to prune.
    pub(super) async fn histories(&self, own: &Folder, fork: Fork) -> Result<Vec<History>, Error> {
        let mut folders = self.folders().await?;
        folders.retain(|folder| folder.cluster_id == own.cluster_id);

        let mut histories = Vec::new();
        for folder in folders {
            let its_fork = match folder == *own {
                true => Some(fork),
                false => Head::read(&self.store, &folder).await?.map(|head| head.fork),
            };
            if its_fork.unwrap_or_default().id == fork.id {
                histories.push(self.history(folder).await?);
            }
        }
        Ok(histories)
    }
}

fn fingerprint(seal: &Seal) -> Vec<u8> {
    let mut parts = BTreeSet::from([seal.suffix().to_owned()]);
    if let Seal::Encrypted(recipients) = seal {
        parts.extend(recipients.iter().map(ToString::to_string));
    }
    blake3::hash(Vec::from_iter(parts).join("\n").as_bytes()).as_bytes().to_vec()
}
