//! The guide to invariants on archives works: its commands print what it shows.

mod long {
    use std::fs;

    use super::super::fuzzing::{edit, run};
    use super::super::section;
    use crate::harness::projects::{new_project, target_dir};
    use crate::harness::{Cluster, File, Setup, turn, until};

    #[tokio::test]
    #[ignore = "long"]
    async fn a_new_rule_finds_the_command_that_broke_it() {
        let turn = turn().await;
        let project = new_project("hall").await;
        run(&project, "balsa module build", "").await;
        let wasm = fs::read(target_dir().join("wasm32-wasip1/release/hall.wasm")).unwrap();
        let files = [File { name: "hall", wasm: &wasm, allow_breaking: false }];
        let archive = project.join("archive").display().to_string();
        let settings = format!("[archive]\nurl = '{archive}'\n");
        let setup = Setup { modules: Some(&files), security: &settings, ..Setup::default() };
        let cluster = Cluster::start_in(turn, setup).await;
        let has_backup =
            async || cluster.status().await.archive.filter(|it| it.restorable_index > 0);
        until("the archive has a backup", has_backup).await;

        let guide = section("docs/modules/testing.md", "Which command broke this invariant?");
        let guide = guide.replace("/mnt/archive", &archive);
        let guide = guide.replace(" target/", &format!(" {}/", target_dir().display()));
        for block in guide.split("```").skip(1).step_by(2) {
            if let Some(diff) = block.strip_prefix("diff\n") {
                edit(&project, diff);
                until("the archive has the last call", async || {
                    let entries = cluster.balsa(&["audit", "--archive", &archive]).await.out;
                    entries.contains("tuesday").then_some(())
                })
                .await;
                continue;
            }
            for step in block.strip_prefix("console\n$ ").unwrap().split("\n$ ") {
                let (command, shown) = step.split_once('\n').unwrap_or((step, ""));
                let command = format!("env BALSA_ENDPOINTS={} {command}", cluster.endpoints());
                run(&project, &command, shown).await;
            }
        }
    }
}
