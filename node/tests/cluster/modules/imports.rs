//! `balsa import` and `balsa module edit`.

use std::fs;
use std::ops::Range;
use std::process::Stdio;

use balsa_engine::testing::module_wasm;
use balsa_protocol::admin::RowsRequest;

use crate::harness::{Cluster, Ran, Setup, balsa, program, until, until_at_once};

const MODULE: &str = "balsa-sdk-declared";

fn single() -> Setup<'static> {
    Setup { replicas: 1, ..Setup::default() }
}

/// `M` stands for [`MODULE`].
fn arguments(cluster: &Cluster, line: &str) -> Vec<String> {
    let socket = cluster.nodes[0].socket().display().to_string();
    let words = line.split(' ').map(|word| if word == "M" { MODULE } else { word });
    ["--socket", &socket].into_iter().chain(words).map(String::from).collect()
}

async fn operate(cluster: &Cluster, line: &str) -> Ran {
    let arguments = arguments(cluster, line);
    balsa(cluster.dir(), &arguments.iter().map(String::as_str).collect::<Vec<_>>()).await
}

async fn says(cluster: &Cluster, line: &str, code: i32, text: &str) {
    let ran = operate(cluster, line).await;
    assert!(ran.out.contains(text) || ran.err.contains(text), "{line}: {ran:#?}");
    ran.ends(code);
}

async fn count(cluster: &Cluster, rows: &str) -> usize {
    operate(cluster, &format!("module rows M {rows}")).await.out.lines().count()
}

fn write(cluster: &Cluster, name: &str, content: impl AsRef<[u8]>) {
    fs::write(cluster.dir().join(name), content).unwrap();
}

fn seats(numbers: Range<u32>) -> String {
    numbers.fold("number,code\n".into(), |file, it| file + &format!("{it},{it}\n"))
}

async fn it_checks_first_and_resumes_at_a_mended_row(cluster: &Cluster) {
    let plain = "import M seats.csv --column key=number";
    let import = &format!("{plain} --counter last-seat");
    write(cluster, "seats.csv", "");
    says(cluster, import, 2, "seats.csv is empty").await;
    write(cluster, "seats.csv", "number,code\n1,\n");
    says(cluster, &format!("{import} --check"), 0, "NULL becomes 0, false or empty in code").await;
    let good = seats(1..301);
    write(cluster, "seats.csv", good.replace("300,300", "300,x"));
    says(cluster, import, 2, "seats.csv:301: column code: 'x'").await;
    write(cluster, "seats.csv", good.replace("200,200", "200,7"));
    says(cluster, plain, 2, "--counter seats=ITEM").await;
    says(cluster, &format!("{import} --check"), 0, "seats: 300 checked").await;
    assert_eq!(count(cluster, "seats").await + count(cluster, "last-seat").await, 0);

    // The index is unique.
    says(cluster, import, 5, "seats.csv:201: seats '200': ").await;
    assert_eq!(count(cluster, "seats").await, 199);
    says(cluster, "module rows M last-seat", 0, "= 301").await;
    operate(cluster, "module edit M seats 5 --remove").await.ends(0);
    write(cluster, "seats.csv", good.replace("100,100", "100,999"));
    says(cluster, import, 2, "stopped after 199 rows").await;
    write(cluster, "seats.csv", good);
    says(cluster, import, 0, "seats: 101 changed, 0 unchanged, 199 sent earlier").await;
    says(cluster, import, 0, "seats: 0 changed, 0 unchanged, 300 sent earlier").await;
    assert_eq!(count(cluster, "by-code").await, 299);
    says(cluster, &format!("{plain} --again"), 0, "seats: 1 changed, 299 unchanged").await;

    write(cluster, "last-seat.csv", "value\n3\n");
    says(cluster, "import M last-seat.csv --overwrite", 0, "0 changed, 1 unchanged").await;
    write(cluster, "seats.csv", seats(400..401));
    says(cluster, &format!("{plain} last-seat.csv"), 2, "keys up to 400").await;
    write(cluster, "seats.jsonl", "{\"key\":1,\"number\":1,\"code\":1}\n{\"key\":2,\"code\":2}");
    says(cluster, "import M seats.jsonl --overwrite", 2, "lacks number").await;
    write(cluster, "done.csv", "key,value\na,9\na,3\n");
    says(cluster, "import M done.csv --overwrite", 2, "--counter done").await;
    says(cluster, "import M done.csv --overwrite --counter done", 0, "1 changed, 1 unchanged")
        .await;
    write(cluster, "done.csv", "key,value\nINV-350,1\n");
    says(cluster, "import M done.csv", 2, "keys up to 350").await;
    says(cluster, "import M done.csv --counter done=last-seat", 0, "raised to 351").await;
}

async fn chosen_rows_of_yesterday_come_back(cluster: &Cluster) {
    operate(cluster, "backup yesterday.backup").await.ends(0);
    let edit = "module edit M seats 8 --expect code=8 --set code=808";
    says(cluster, &format!("{edit} --dry-run"), 0, "code: 8 -> 808").await;
    says(cluster, edit, 0, "code: 8 -> 808").await;
    says(cluster, edit, 1, "code is '808', not '8'").await;
    says(cluster, "module edit M seats 8 --create", 1, "already has").await;
    let create = "module edit M seats 500 --create --set code=500";
    says(cluster, create, 2, "might give out again").await;
    says(cluster, &format!("{create} --counter last-seat"), 0, "raised to 501").await;
    operate(cluster, "module edit M seats 7 --remove").await.ends(0);
    says(cluster, "module edit M seats 7 --set code=7", 1, "no such row").await;
    operate(cluster, "module edit M seats 9 --set code=909").await.ends(0);

    operate(cluster, "export yesterday --backup yesterday.backup").await.ends(0);
    let import = "import M yesterday --where number=7 --where number=8";
    says(cluster, import, 5, "--overwrite replaces it").await;
    says(cluster, &format!("{import} --overwrite"), 0, "1 changed, 0 unchanged, 1 sent").await;
    for (number, code) in [(7, 7), (8, 8), (9, 909)] {
        let row = format!(r#"{{"number":{number},"code":{code}}}"#);
        says(cluster, &format!("module rows M seats {number}"), 0, &row).await;
    }
    assert_eq!(count(cluster, "by-code 808").await, 0);
}

async fn timers_need_a_flag_and_run_once(cluster: &Cluster) {
    write(cluster, "jobs.csv", "time_ms,key\n5,overdue\n9000000000000,later\n");
    says(cluster, "import M jobs.csv", 2, "1 of 2 timers are overdue").await;
    assert_eq!(count(cluster, "jobs").await, 0);
    says(cluster, "import M jobs.csv --timers", 0, "jobs: 2 changed").await;
    until("it has run", async || (count(cluster, "done overdue").await == 1).then_some(())).await;
    says(cluster, "import M jobs.csv --timers", 0, "jobs: 0 changed").await;
    says(cluster, "import M jobs.csv --timers --overwrite", 2, "pass --again").await;
    assert_eq!(count(cluster, "jobs").await, 1);
}

async fn it_resumes_after_a_kill(cluster: &mut Cluster) {
    write(cluster, "seats.csv", seats(1_000..11_000));
    let import = "import M seats.csv --column key=number --counter seats=last-seat";
    let mut command = program();
    command.args(arguments(cluster, import)).current_dir(cluster.dir()).kill_on_drop(true);
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let client = cluster.nodes[0].socket_client();
    let first = RowsRequest {
        module: MODULE.into(),
        collection: "seats".into(),
        key: vec!["1000".into()],
        ..RowsRequest::default()
    };
    until_at_once("it has begun", async || client.rows(&first).await.ok()?.rows.pop()).await;
    child.kill().await.unwrap();
    cluster.nodes[0].kill().await;
    cluster.start_all();
    cluster.ready().await;

    operate(cluster, "module edit M seats 1000 --remove").await.ends(0);
    says(cluster, import, 0, " changed, 0 unchanged, ").await;
    assert_eq!(count(cluster, "seats --raw").await, 301 + 9_999);
}

async fn a_sequence_comes_with_its_table(cluster: &Cluster) {
    let import = "import M seats.tsv last-seat.csv --header seats=number,code --column key=number \
                  --delimiter tab";
    write(cluster, "seats.tsv", "20000\t20000\n");
    write(cluster, "last-seat.csv", "nextval\n20500\n");
    says(cluster, import, 0, "seats: 1 changed").await;
    says(cluster, "module rows M last-seat", 0, "= 20500").await;
    write(cluster, "done.csv", "key,value\nINV-20600,1\n");
    says(cluster, "import M done.csv last-seat.csv --counter last-seat", 0, "raised to 20601")
        .await;
}

async fn a_cell_with_two_readings_needs_a_flag(cluster: &Cluster) {
    let import = "import M done.csv --no-counter";
    write(cluster, "done.csv", "key,value\nNULL,1\n");
    says(cluster, import, 2, "done.csv:2: column key: 'NULL'").await;
    assert_eq!(count(cluster, "done NULL").await, 0);
    says(cluster, &format!("{import} --null="), 0, "read as CSV with ',' in UTF-8").await;
    assert_eq!(count(cluster, "done NULL").await, 1);
}

async fn the_ids_of_deleted_rows_move_with_a_part_of_an_export(old: &Cluster) {
    let mut new = old.beside(single());
    new.start_all();
    new.ready().await;
    write(&new, "module.wasm", module_wasm(MODULE));
    operate(&new, "module push module.wasm").await.ends(0);
    let import =
        |name: &str| format!("import M {} --counter last-seat", old.dir().join(name).display());

    operate(old, "export part --table M --where number=8").await.ends(0);
    let lacking = "the counter last-seat does not come with";
    says(&new, &import("part"), 2, lacking).await;

    // A counter above the highest key may still be below the ids of deleted rows.
    write(&new, "last-seat.csv", "value\n9\n");
    operate(&new, "import M last-seat.csv").await.ends(0);
    says(&new, &import("part"), 2, lacking).await;
    says(&new, &format!("import M {}", old.dir().join("part").display()), 2, lacking).await;
    says(old, &format!("{} --dry-run --again", import("part")), 0, "1 unchanged").await;

    operate(old, &format!("export counted --table M --table {MODULE}.last-seat --where number=8"))
        .await
        .ends(0);
    operate(&new, &format!("{} --where number=8", import("counted"))).await.ends(0);
    says(&new, "module rows M last-seat", 0, "= 20601").await;
}

#[tokio::test]
async fn a_file_that_comes_again_never_succeeds_with_other_rows() {
    let cluster = &Cluster::start(single()).await;
    let import = |file| format!("import kvstore-wasm {file} --table entries --overwrite");
    let pear = async || cluster.balsa(&["get", "pear"]).await.ends(0).trim().to_owned();
    write(cluster, "monday.csv", b"key,value\npear,2 \x80\n");
    write(cluster, "tuesday.csv", "key,value\napple,10\npear,20\n");
    let monday = import("monday.csv --encoding windows-1252");

    says(cluster, &monday, 0, "1 changed").await;
    says(cluster, &import("tuesday.csv"), 0, "2 changed").await;
    says(cluster, &monday, 2, "pass --again").await;
    assert_eq!(pear().await, "20");
    says(cluster, &format!("{monday} --again"), 0, "1 changed").await;
    assert_eq!(pear().await, "2 €");

    write(cluster, "list.jsonl", cluster.balsa(&["list", "pear", "-o", "json"]).await.ends(0));
    says(cluster, &import("list.jsonl"), 2, "base64").await;
}

#[tokio::test]
async fn a_file_that_gives_a_key_two_values_overwrites_nothing() {
    let cluster = &Cluster::start(single()).await;
    let import = "import kvstore-wasm entries.csv --overwrite";

    write(cluster, "entries.csv", "key,value\npear,2\napple,10\npear,20\n");
    let why = "entries.csv:4: line 2 has the same key with another value";
    says(cluster, &format!("{import} --check"), 2, why).await;
    says(cluster, import, 2, why).await;
    cluster.balsa(&["get", "apple"]).await.ends(1);

    write(cluster, "entries.csv", "key,value\npear,2\napple,10\npear,2\n");
    operate(cluster, import).await.ends(0);
    assert_eq!(cluster.balsa(&["get", "pear"]).await.ends(0).trim(), "2");
}

#[tokio::test]
async fn rows_of_a_module_are_imported_and_corrected() {
    let mut cluster = Cluster::start(single()).await;
    write(&cluster, "module.wasm", module_wasm(MODULE));
    operate(&cluster, "module push module.wasm").await.ends(0);
    it_checks_first_and_resumes_at_a_mended_row(&cluster).await;
    chosen_rows_of_yesterday_come_back(&cluster).await;
    timers_need_a_flag_and_run_once(&cluster).await;
    it_resumes_after_a_kill(&mut cluster).await;
    a_sequence_comes_with_its_table(&cluster).await;
    a_cell_with_two_readings_needs_a_flag(&cluster).await;
    the_ids_of_deleted_rows_move_with_a_part_of_an_export(&cluster).await;
}

#[tokio::test]
async fn a_tenant_of_the_built_in_store_moves_to_another_cluster() {
    let old = Cluster::start(single()).await;
    let mut new = old.beside(single());
    new.start_all();
    write(&old, "entries.csv", "key,value,expires\na,b,2100-01-01T00:00:00Z\n");
    says(&old, "import kvstore-wasm entries.csv", 2, "expires_ms sets it").await;
    let large = "x".repeat(600_000);
    let rows = format!("acme/a,\\x00ff,\nacme/b,{large},\nacme/c,\"\",9000000000000\nzeta/a,z,\n");
    write(&old, "entries.csv", format!("key,value,expires_ms\n{rows}"));
    says(&old, "import kvstore-wasm entries.csv", 0, "entries: 4 changed").await;
    operate(&old, "export acme --format jsonl --where key^=acme/").await.ends(0);

    new.ready().await;
    new.balsa(&["put", "own", "kept"]).await.ends(0);
    let import = format!("import kvstore-wasm {}", old.dir().join("acme").display());
    says(&new, &import, 0, "entries: 3 changed").await;
    let moved = old.balsa(&["list", "acme/"]).await.ends(0);
    assert!(moved.contains(&large) && moved == new.balsa(&["list", "acme/"]).await.ends(0));
    new.balsa(&["get", "zeta/a"]).await.ends(1);
    write(&new, "entries.csv", "key,value,expires_ms\nown,stale,5\n");
    says(&new, "import kvstore-wasm entries.csv --overwrite", 0, "1 expired").await;
    assert_eq!(new.balsa(&["get", "own"]).await.ends(0).trim(), "kept");
    let edit =
        "module edit kvstore-wasm entries acme/c --expect expires_ms=9000000000000 --set value=c";
    assert_eq!(operate(&new, edit).await.ends(0), "value: \\x -> \\x63\n");

    write(&old, "acme/kvstore-wasm.entries.jsonl", "");
    says(&new, &import, 2, "has 0 rows, and the export had 3").await;
}
