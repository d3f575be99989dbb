//! Golden scripts: what operators and files ask for, and what the leader then does.
//!
//! `UPDATE_GOLDENFILES=1 cargo test -p balsa-replica deploy::` updates the outputs.
//!
//! ```text
//! file CODE [NAME=VALUE...] [quota=N] [allow=ID]   the files list this entry; `url:A` is at a URL
//! built-in, unlist                                 they list no module; only other modules
//! differ, agree                                    no majority has the same files; it has again
//! push CODE [id=N] [allow=ID], rollback, retry [all], fate ID
//! accept, reject                                   the running review ends
//! backup, restore
//! successor yes|no, predecessor-removed            another module claims or leaves a service
//! ```
//!
//! After each command, the leader takes all steps up to a review.

use std::error::Error;
use std::path::Path;

use balsa_protocol::command::Serving;
use goldenscript::{Command, Context, Runner};

use super::world::{State, World, describe, entry, text};
use crate::deploy::plan::{Code, Origin, Settings};
use crate::deploy::{Kind, Options, Request};

macro_rules! scripts {
    ($($name:ident)*) => {$(
        #[test]
        fn $name() {
            let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/deploy/tests/golden");
            goldenscript::run(&mut Script::default(), golden.join(stringify!($name))).unwrap();
        }
    )*};
}

scripts! {
    the_newest_request_wins
    a_push_that_is_sent_again_is_no_new_request
    a_rejected_file_is_tried_again_when_its_entry_is_edited
    limits_and_later_edits_apply_to_the_active_code
    a_refused_setting_holds_up_nothing_else
    a_restored_version_stays
    a_file_that_moves_has_no_new_code
    only_a_removal_stops_a_module
}

#[derive(Default)]
struct Script {
    world: World,
    backup: State,
    last_id: u64,
}

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let word = args.next_pos().unwrap_or_default();
        let allow = Vec::from_iter(args.take_key("allow"));
        self.last_id += 1;
        let id = args.take_key("id").map_or(Ok(1000 + self.last_id), str::parse)?;
        let world = &mut self.world;

        match &*command.name {
            "file" => {
                let quota = args.take_key("quota").map(str::parse).transpose()?;
                let settings = std::iter::from_fn(|| args.next_key());
                let lines: Vec<_> = settings.map(|(name, it)| format!("{name}\t{it}")).collect();
                world.entry = Some(entry(word, &lines.join("\n"), quota, &allow));
            }
            "built-in" => world.entry = Some(entry("", "", None, &[])),
            "unlist" => world.entry = None,
            "differ" | "agree" => world.files_differ = command.name == "differ",
            "push" => {
                let allow = allow.into_iter().map(String::from).collect();
                let options = Options { allow, ..Options::default() };
                let request = Request::of(Kind::Push, word.to_owned().into(), "ann");
                world.ask(Request { id, options, ..request });
            }
            "rollback" => world.ask(world.rollback(id).ok_or("there is no previous version")?),
            "retry" if world.retry(word != "all", &[]) => {}
            "retry" => world.said.push("nothing to retry".into()),
            "fate" => return Ok(format!("{:?}\n", world.row().fate(word.parse()?))),
            "accept" | "reject" => world.decide(command.name == "accept"),
            "backup" => self.backup = world.state.clone(),
            "restore" => world.restore(self.backup.clone()),
            "successor" => world.has_successor = word == "yes",
            "predecessor-removed" => {
                world.index += 1;
                world.predecessor_removed_at = world.index;
            }
            name => return Err(format!("there is no command {name}").into()),
        }
        args.reject_next()?;

        world.advance();
        Ok(format!("{}: {}\n", command.name, summary(world)))
    }
}

fn summary(world: &mut World) -> String {
    let mut parts = std::mem::take(&mut world.said);
    let module = world.state.module.clone().filter(|it| it.serving() == Serving::Serving);
    parts.push(module.map_or("nothing serves".into(), |it| {
        let settings = describe(&Settings { config: it.config, limits: it.limits });
        format!("{} {settings} serves", text(&it.hash))
    }));

    if let Some(job) = world.job() {
        let code = match &job.code {
            Code::Hash(hash) | Code::Download(hash) => text(hash),
            Code::BuiltIn => "built-in".into(),
        };
        let origin = match &job.origin {
            Origin::File(settings) => format!("file {}", describe(settings)),
            other => format!("{other:?}").to_lowercase(),
        };
        let allowed: String = job.options.allow.iter().map(|id| format!(", allow {id}")).collect();
        parts.push(format!("reviewing {code} ({origin}{allowed})"));
    }

    let row = world.row();
    parts.extend(row.file_state().map(|state| format!("the file is {state:?}")));
    let refusals = row.refusals().filter(|index| Some(*index) != row.file_rejected_at()).count();
    parts.extend((refusals > 0).then(|| format!("{refusals} of its edits refused")));
    parts.join("; ")
}
