//! The club on a real node, with the commands that the manual prints.

use std::collections::BTreeSet;
use std::fs;

use balsa_client::{Call, Read};
use prost::Message;

use super::club::{self, FOUNDERS, Member, Members, path};
use super::old_data::start_with_old_module;
use crate::access::rules::allow;
use crate::fixtures::operator::{decided, refused};
use crate::harness::{Act, Cluster, File, Ran, Setup, Target, balsa, until};

pub(super) fn files(wasm: &[u8]) -> [File<'_>; 1] {
    [File { name: "club", wasm, allow_breaking: false }]
}

pub(super) fn setup<'a>(files: &'a [File<'a>], security: &'a str) -> Setup<'a> {
    Setup { replicas: 1, security, modules: Some(files), ..Setup::default() }
}

pub(super) async fn on_socket(cluster: &Cluster, line: &str) -> Ran {
    let socket = cluster.nodes[0].socket().display().to_string();
    let arguments: Vec<_> = ["--socket", &socket].into_iter().chain(line.split(' ')).collect();
    balsa(cluster.dir(), &arguments).await
}

pub(super) async fn says(cluster: &Cluster, line: &str, code: i32, text: &str) {
    let ran = on_socket(cluster, line).await;
    assert!(ran.out.contains(text) || ran.err.contains(text), "{line}: {ran:#?}");
    ran.ends(code);
}

async fn warns(cluster: &Cluster, text: &str) {
    until(text, async || {
        let status = cluster.nodes[0].operators_status().await?;
        format!("{status:?}").contains(&text.escape_debug().to_string()).then_some(())
    })
    .await;
}

/// `None` if the call is refused.
pub(super) async fn cents(cluster: &Cluster, mail: &str) -> Option<u32> {
    let request = Member { mail: mail.into(), ..Member::default() }.encode_to_vec();
    let reply = cluster.client().query(&path("Find"), request, Read::Linearizable).await.ok()?;
    Some(Members::decode(reply.message).unwrap().members.first()?.cents)
}

/// The rows with these ids have 12 euros, and row 290 has 13. A long address makes them large.
pub(super) fn csv(ids: std::ops::RangeInclusive<u64>, padding: usize) -> String {
    ids.fold("key,mail,fee\n".into(), |file, id| {
        file + &format!("{id},m{id}{},{}\n", "x".repeat(padding), if id == 290 { 13 } else { 12 })
    })
}

#[tokio::test]
async fn a_migration_waits_for_its_odd_row_and_so_do_grants_and_old_rows() {
    let [_, euros, in_cents] = club::versions("rust");
    let office = allow(&["cert:office"], "*");
    let cluster = &Cluster::start(setup(&files(&euros), &office)).await;
    let write = |name, text: &[u8]| fs::write(cluster.dir().join(name), text).unwrap();
    write("v3.wasm", &in_cents);

    // The rehearsal of these rows needs a file. The second import stops at an address that is taken.
    write("members.csv", csv(1..=250, 20_000).as_bytes());
    says(cluster, "import club members.csv --no-counter", 0, "250 changed").await;
    let rest = csv(251..=FOUNDERS, 0);
    write("members.csv", rest.replace("m300", "m299").as_bytes());
    says(cluster, "import club members.csv --no-counter", 5, "another entry").await;
    says(cluster, "backup night.backup", 0, "").await;

    let row = r#"migration `cents` at row "290" of `members`"#;
    says(cluster, "module push v3.wasm", 5, row).await;
    let index = cluster.nodes[0].tells_own_status().await.applied_index;
    cluster.give_all(setup(&files(&in_cents), &(office + &allow(&["*"], "club.v1.Club/*"))));
    assert!(refused(&decided(cluster, "club", &in_cents, index).await).reason.contains(row));
    warns(cluster, "new grants to call module club wait").await;
    assert_eq!(cents(cluster, "m251").await, None);
    assert_eq!(fs::read_dir(cluster.nodes[0].data_dir.join("tmp")).unwrap().count(), 0);

    let export = "export failed --backup night.backup --with-module v3.wasm";
    says(cluster, export, 2, "may depend on its settings").await;
    says(cluster, &format!("{export} --settings {{}}"), 2, row).await;
    says(cluster, "module edit club members 290 --set fee=14", 0, "13 -> 14").await;
    says(cluster, "backup mended.backup", 0, "").await;
    says(cluster, "module retry club", 0, "").await;
    assert_eq!(until("the grant holds", async || cents(cluster, "m290").await).await, 1400);

    write("members.csv", rest.as_bytes());
    says(cluster, "import club members.csv --no-counter", 2, "before the migration `cents`").await;
    says(cluster, "import club members.csv --no-counter --unaffected-by cents", 0, "21 changed")
        .await;
    old_rows_come_back_converted(cluster).await;
}

async fn old_rows_come_back_converted(cluster: &Cluster) {
    let source = "--backup mended.backup --table club.members --where key=251";
    says(cluster, "module edit club members 251 --remove", 0, "").await;
    says(cluster, &format!("export old {source}"), 0, "").await;
    says(cluster, "import club old --no-counter", 2, "exported before the migration `cents`").await;
    let converted = format!("{source} --with-module v3.wasm --settings");
    says(cluster, &format!(r#"export tenths {converted} {{"rate":10}}"#), 0, "").await;
    let tenths = fs::read_to_string(cluster.dir().join("tenths/club.members.csv")).unwrap();
    assert!(tenths.contains(",m251,120,"), "{tenths}");
    says(cluster, &format!("export new {converted} {{}}"), 0, "").await;
    says(cluster, "import club new --no-counter", 0, "1 changed").await;
    assert_eq!(cents(cluster, "m251").await, Some(1200));

    // As 0.3.0 wrote it.
    let manifest = cluster.dir().join("old/manifest.json");
    fs::write(&manifest, fs::read_to_string(&manifest).unwrap().replace("migrations", "x"))
        .unwrap();
    says(cluster, "import club old --no-counter --check", 0, "records no migrations").await;
}

/// Starts the node anew, with so many tenths of the free space as its reserve.
async fn restart_with_reserve(cluster: &mut Cluster, tenths: u64) {
    const RESERVE: &str = "BALSA_STORAGE__RESERVE_BYTES";
    let free = balsa_engine::storage::Files.capacity(cluster.dir()).unwrap().available;
    let node = &mut cluster.nodes[0];
    node.kill().await;
    node.environment.retain(|(name, _)| *name != RESERVE);
    node.environment.push((RESERVE, (free / 10 * tenths).to_string()));
    node.start();
    cluster.ready().await;
}

#[tokio::test]
async fn without_room_for_a_rehearsal_an_operator_decides_and_corrects_the_odd_row_later() {
    let [_, euros, in_cents] = club::versions("rust");
    let cluster = &mut Cluster::start(setup(&files(&euros), "")).await;
    let id = format!("untried:{}", balsa_protocol::ids::ModuleHash::of(&in_cents).short());
    fs::write(cluster.dir().join("v3.wasm"), in_cents).unwrap();
    fs::write(cluster.dir().join("members.csv"), csv(1..=FOUNDERS, 20_000)).unwrap();
    says(cluster, "import club members.csv --no-counter", 0, "changed").await;

    // The copy fits beside a large reserve, but uses none of a reserve that takes all the room.
    restart_with_reserve(cluster, 7).await;
    says(cluster, "module push v3.wasm", 5, r#"at row "290" of `members`"#).await;
    restart_with_reserve(cluster, 15).await;
    says(cluster, "module push v3.wasm", 5, &format!("--allow {id}")).await;
    says(cluster, &format!("module push v3.wasm --allow {id}"), 0, "too little room").await;

    restart_with_reserve(cluster, 1).await;
    warns(cluster, r#"at row "290" of `members`"#).await;
    warns(cluster, &format!("done_rows: Some(289), total_rows: Some({FOUNDERS})")).await;
    says(cluster, "status", 0, &format!("`members`; 289 of {FOUNDERS} rows\n")).await;
    let done = r#"balsa_module_work_rows{module="club",collection=""} 289"#;
    assert!(cluster.nodes[0].tells("/metrics").await.contains(done));
    says(cluster, "module edit club members 291 --set fee=14", 5, r#"at row "290""#).await;

    says(cluster, "module edit club members 290 --set fee=14 --set mail=short", 0, "13 -> 14")
        .await;
    assert_eq!(until("it serves", async || cents(cluster, "short").await).await, 1400);
}

#[tokio::test]
async fn after_a_restore_an_operator_decides_about_the_effects_of_overdue_timers() {
    let [wasm, ..] = club::versions(club::FOR_HELD);
    let pushed = restore_and_push(Cluster::start(setup(&files(&wasm), "")).await).await;
    assert!(!pushed.contains("name each key"), "{pushed}");
}

#[tokio::test]
async fn an_operator_decides_about_overdue_timers_of_a_backup_with_the_old_scheme_of_keys() {
    let [wasm, ..] = club::versions(club::FOR_HELD);
    let cluster = start_with_old_module(setup(&files(&wasm), ""), &wasm).await;
    let pushed = restore_and_push(cluster).await;
    assert!(pushed.contains("name each key"), "{pushed}");
}

/// Restores a backup of the cluster. Returns what a push then prints.
async fn restore_and_push(mut cluster: Cluster) -> String {
    let [wasm, next, _] = club::versions(club::FOR_HELD);
    let (files, pay) = (files(&wasm), Target::start(|_| Act::answer(200, "")).await);
    let join = async |cluster: &Cluster, mail: &str| {
        let members = vec![Member { mail: mail.into(), ..Member::default() }];
        let request = Members { members, ..Members::default() }.encode_to_vec();
        let reply = cluster.client().call(&Call::command(&path("Put"), request)).await.unwrap();
        format!("trial-{}", Members::decode(reply.message).unwrap().members[0].id)
    };

    // Without their target, the timers fail, and so are still in the backup.
    let (sent, dropped) = (join(&cluster, "ann").await, join(&cluster, "bob").await);
    says(&cluster, "backup night.backup", 0, "").await;
    cluster.nodes[0].kill().await;
    cluster.nodes[0].lose_volume();

    let target = format!(
        "[[target]]\nname = 'pay'\nmodules = ['club']\nurl = {:?}\nat_most_once = true\n",
        pay.url()
    );
    cluster.give_all(setup(&files, &target));
    let node = &cluster.nodes[0];
    let restore = [
        "restore",
        "night.backup",
        "--config",
        node.config().to_str().unwrap(),
        "--name",
        &node.name,
    ];
    let ran = balsa(cluster.dir(), &restore).await;
    assert!(ran.err.contains("--state held"), "{ran:?}");
    cluster.start_all();
    cluster.ready().await;

    says(&cluster, "effects resume", 0, "").await;
    until("both are held", async || {
        let held = cluster.balsa(&["effects", "list", "--state", "held"]).await.out;
        (held.contains(&sent) && held.contains(&dropped)).then_some(())
    })
    .await;
    warns(&cluster, "held that may have been sent before the restore").await;
    says(&cluster, "effects retry --state held", 2, "--yes").await;
    says(&cluster, &format!("effects drop {dropped}"), 0, "1 dropped").await;
    says(&cluster, &format!("effects retry {sent}"), 0, "").await;
    let new = join(&cluster, "cy").await;

    let trials = || -> BTreeSet<String> {
        let keys = pay.received().into_iter().map(|request| request.key().to_owned());
        keys.filter(|key| key.starts_with("trial")).collect()
    };
    until("two arrive", async || (trials().len() > 1).then_some(())).await;
    assert_eq!(trials(), [sent, new].into());

    fs::write(cluster.dir().join("v2.wasm"), next).unwrap();
    let ran = on_socket(&cluster, "module push v2.wasm").await;
    let printed = format!("{}{}", ran.out, ran.err);
    ran.ends(0);
    printed
}
