//! Whether rows still mean what they meant when they were exported, or first sent.
//!
//! A migration can change the meaning of a field and keep its type, as from euros to cents. So
//! any difference counts, unless the cluster that ran the migration has seen it leave the table
//! alone, or the operator says that the migration does not concern the rows.

use std::collections::BTreeSet;

use balsa_engine::fail_point::FailPoint;

use super::check::Checked;
use super::inputs::Input;
use super::{Error, Observer, Options, Target, send};
use crate::manifest::Migrations;

/// Refuses a file of an export whose rows have other migrations than the module's.
pub(super) fn check_export(
    target: &Target<'_>,
    input: &Input<'_>,
    options: &Options,
    observer: &mut dyn Observer,
) -> Result<(), Error> {
    let (file, now) = (input.path.display(), target.migrations());
    let Some(Migrations { finished, half_done, unnamed_by, spared }) = &input.migrations else {
        if input.is_for_spreadsheets.is_some() {
            let remedy = "if it is that old, export again with --with-module FILE";
            warn_of_unknown(
                &format!("the export of {file}"),
                &now.names,
                remedy,
                options,
                observer,
            );
        }
        return Ok(());
    };

    warn_of_unnamed(target, &file.to_string(), unnamed_by, observer);

    // A `migrate` of the same release may have converted what its migration has left alone.
    let can_tell = input.is_from_same_table && now.unnamed_by == *unnamed_by;
    let collection = &input.table.collection.name;
    let concerning = |mut names: BTreeSet<String>| {
        let has_spared = |name: &String| {
            spared.get(name).map_or_else(
                || target.has_spared(name, collection),
                |collections| collections.contains(collection),
            )
        };
        names.retain(|name| !(can_tell && has_spared(name)));
        names
    };

    let convert = "export them again with --with-module FILE, which first runs today's version";
    for (names, relation, remedy) in [
        (unexcused(half_done, &[], options), "in the middle of", convert),
        (unexcused(&now.names, finished, options), "before", convert),
        (unexcused(finished, &now.names, options), "after", "activate a version with it first"),
    ] {
        let names = concerning(names);
        if !names.is_empty() && !FailPoint::UnmigratedImport.is_on() {
            return Err(refusal(&format!("{file} was exported {relation}"), &names, remedy));
        }
    }
    Ok(())
}

/// Refuses to go on with an import that has begun under other migrations. A file that was finished
/// then tells the same of the files beside it.
pub(super) async fn check_positions(
    target: &Target<'_>,
    files: &mut [Checked<'_>],
    options: &Options,
    observer: &mut dyn Observer,
) -> Result<(), Error> {
    let mut sent_tables = Vec::new();
    let mut differences = Vec::new();
    for file in files.iter_mut().filter(|file| file.spool.count > 0) {
        let earlier = send::earlier_run(target, file, observer).await?;
        let is_sent = options.starts_again || !earlier.as_ref().is_some_and(|run| run.is_finished);
        sent_tables.extend(is_sent.then_some(file.table));

        let (Some(earlier), now) = (earlier, &target.declared_migrations) else { continue };
        let Some(then) = earlier.migrations else {
            if is_sent {
                let what = format!("the position of {}", file.name);
                let remedy =
                    "if the import is that old, convert the file, and add --again --overwrite";
                warn_of_unknown(&what, now, remedy, options, observer);
            }
            continue;
        };
        warn_of_unnamed(target, &file.name, &then.unnamed_by, observer);

        let differing =
            &unexcused(now, &then.names, options) | &unexcused(&then.names, now, options);
        let can_tell = target.migrations().unnamed_by == then.unnamed_by;
        differences.push((file.name.clone(), differing, can_tell));
    }

    for (file, mut names, can_tell) in differences {
        names.retain(|name| {
            sent_tables.iter().any(|it| !(can_tell && target.has_spared(name, &it.collection.name)))
        });
        if !names.is_empty() {
            let cause = format!("an earlier run has sent rows of {file} before");
            let remedy = "convert them and add --again, leave out a file that was finished";
            return Err(refusal(&cause, &names, remedy));
        }
    }
    Ok(())
}

/// A `migrate` without a name counts as a conversion even if it has only looked at the rows.
fn warn_of_unnamed(target: &Target<'_>, file: &str, then: &str, observer: &mut dyn Observer) {
    if let Some(now) = target.schema.migrations.as_ref().filter(|now| now.unnamed_by != then) {
        observer.note(&format!(
            "warning: a `migrate` may have changed what the rows of {file} mean: the last one was \
             that of version {then:?} then, and is that of {:?} now",
            now.unnamed_by
        ));
    }
}

/// The `names` that are not among `others`, and may concern the rows.
fn unexcused(names: &[String], others: &[String], options: &Options) -> BTreeSet<String> {
    let counts = |name: &&String| !others.contains(name) && !options.unaffected_by.contains(name);
    names.iter().filter(counts).cloned().collect()
}

fn warn_of_unknown(
    what: &str,
    names: &[String],
    remedy: &str,
    options: &Options,
    observer: &mut dyn Observer,
) {
    let names = unexcused(names, &[], options);
    if !names.is_empty() {
        observer.note(&format!(
            "warning: {what} records no migrations; rows from before {} are not converted; {remedy}",
            listed(&names)
        ));
    }
}

fn refusal(cause: &str, names: &BTreeSet<String>, remedy: &str) -> Error {
    Error::Usage(format!(
        "{cause} {}, so the rows can mean something else here; {remedy}, or pass \
         --unaffected-by NAME for each migration that does not concern them",
        listed(names)
    ))
}

fn listed(names: &BTreeSet<String>) -> String {
    let quoted: Vec<_> = names.iter().map(|name| format!("`{}`", name.escape_debug())).collect();
    format!("the migration{} {}", if names.len() == 1 { "" } else { "s" }, quoted.join(", "))
}
