//! `balsa module save`

use std::fs;
use std::path::Path;

use balsa_engine::wasm::{binary, embedded};
use balsa_protocol::text::saved_forms;
use rand::RngExt;
use tempfile::TempDir;

use super::{Exit, Ran, Shell};

const KUSTOMIZATION: &str = include_str!("../../../../k8s/base/kustomization.yaml");
const CONFIG: &str = include_str!("../../../../k8s/base/balsa.toml");

fn manifests(kustomization: &[u8], config: &[u8]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("kustomization.yaml"), kustomization).unwrap();
    fs::write(dir.path().join("balsa.toml"), config).unwrap();
    fs::write(dir.path().join("kvstore.wasm"), embedded::KVSTORE).unwrap();
    dir
}

/// The key/value store as `kvstore-SUFFIX`, with a section of `noise` random bytes.
fn module(suffix: &str, noise: u32) -> Vec<u8> {
    let mut wasm = embedded::KVSTORE.to_vec();
    for at in Vec::from_iter(memchr::memmem::find_iter(&wasm, b"kvstore-wasm")) {
        wasm[at + 8..at + 12].copy_from_slice(suffix.as_bytes());
    }
    let size = noise + 1;
    wasm.extend([0, size as u8 | 128, (size >> 7) as u8 | 128, (size >> 14) as u8, 0]);
    wasm.extend(rand::rng().random_iter::<u8>().take(noise as usize));
    wasm
}

fn save(wasm: &[u8], dir: &Path) -> Ran {
    Shell::new(&["module", "save", "new.wasm", dir.to_str().unwrap()]).file("new.wasm", wasm).run()
}

fn read(dir: &Path, name: &str) -> String {
    balsa_protocol::text::read(&dir.join(name)).unwrap()
}

/// The name and the first file of each ConfigMap.
fn config_maps(dir: &Path) -> Vec<String> {
    let yaml: yaml_serde::Value = yaml_serde::from_str(&read(dir, "kustomization.yaml")).unwrap();
    let text = |value: &yaml_serde::Value| value.as_str().unwrap().to_owned();
    let maps = yaml["configMapGenerator"].as_sequence().unwrap().iter();
    maps.map(|it| format!("{} {}", text(&it["name"]), text(&it["files"][0]))).collect()
}

#[test]
fn a_new_module_gets_a_config_map_and_a_later_version_only_replaces_its_file() {
    let base = manifests(KUSTOMIZATION.as_bytes(), CONFIG.as_bytes());
    let dir = base.path();
    let ran = save(&module("copy", 0), dir).exits(Exit::Ok);
    assert!(ran.err.contains("kubectl apply --server-side"), "{}", ran.err);
    let path = "modules.d/kvstore-copy.wasm.zst";
    assert_eq!(config_maps(dir), ["balsa balsa.toml", &format!("balsa-modules-1 {path}")]);
    let section = format!("\n[[module]]\nname = \"kvstore-copy\"\npath = \"{path}\"\n");
    assert_eq!(read(dir, "balsa.toml"), CONFIG.to_owned() + &section);
    let edited = read(dir, "kustomization.yaml");
    assert!(KUSTOMIZATION.lines().all(|line| edited.contains(line)), "comments stay");

    let large = module("copy", 950_000);
    save(&large, dir).exits(Exit::Ok);
    assert_eq!(binary::read(&dir.join(path)).unwrap(), large);
    assert_eq!(read(dir, "kustomization.yaml"), edited);
    assert_eq!(read(dir, "balsa.toml"), CONFIG.to_owned() + &section);

    let store = module("wasm", 10);
    save(&store, dir).exits(Exit::Ok);
    assert_eq!(fs::read(dir.join("kvstore.wasm")).unwrap(), store);
}

#[test]
fn each_usual_layout_and_encoding_of_the_files_is_edited() {
    let layouts = [
        "configMapGenerator:\n- name: balsa\n  files:\n  - balsa.toml\nimages: []\n",
        "configMapGenerator: # all\n\n    - {name: balsa, files: [balsa.toml]}",
    ];
    for kustomization in layouts.into_iter().flat_map(saved_forms) {
        let dir = manifests(&kustomization, CONFIG.replace('\n', "\r\n").trim_end().as_bytes());
        save(&module("copy", 0), dir.path()).exits(Exit::Ok);
        assert_eq!(config_maps(dir.path())[1], "balsa-modules-1 modules.d/kvstore-copy.wasm.zst");
        let config: toml::Table = read(dir.path(), "balsa.toml").parse().unwrap();
        assert_eq!(config["module"][1]["name"].as_str(), Some("kvstore-copy"));
    }
}

#[test]
fn an_overlay_and_its_base_share_no_config_map_and_no_module() {
    let base = manifests(KUSTOMIZATION.as_bytes(), CONFIG.as_bytes());
    let generators = "configMapGenerator:\n- {name: balsa, behavior: merge, files: [balsa.toml]}";
    let kustomization = format!("resources: [{}]\n{generators}", base.path().display());
    let overlay = manifests(kustomization.as_bytes(), CONFIG.as_bytes());
    save(&module("more", 0), overlay.path()).exits(Exit::Ok);
    save(&module("copy", 0), base.path()).exits(Exit::Ok);
    assert_eq!(config_maps(overlay.path())[1], "balsa-modules-8 modules.d/kvstore-more.wasm.zst");
    assert_eq!(config_maps(base.path())[1], "balsa-modules-1 modules.d/kvstore-copy.wasm.zst");

    save(&module("more", 0), base.path()).exits(Exit::Ok);
    for suffix in ["copy", "more", "wasm"] {
        let ran = save(&module(suffix, 1), overlay.path()).exits(Exit::Usage);
        assert!(ran.err.contains("Save the module into that base"), "{}", ran.err);
    }
}

#[test]
fn a_link_stays_and_a_path_may_be_that_in_the_pod() {
    let config = "[[module]]\nname = 'kvstore-copy'\npath = '/etc/balsa/modules.d/copy.zst'\n";
    let base = manifests(KUSTOMIZATION.as_bytes(), config.as_bytes());
    let dir = base.path();
    fs::rename(dir.join("balsa.toml"), dir.join("shop.toml")).unwrap();
    std::os::unix::fs::symlink("shop.toml", dir.join("balsa.toml")).unwrap();

    save(&module("copy", 0), dir).exits(Exit::Ok);
    assert_eq!(config_maps(dir)[1], "balsa-modules-1 modules.d/copy.zst");
    save(&module("more", 0), dir).exits(Exit::Ok);
    assert!(read(dir, "shop.toml").contains("kvstore-more"));
}

#[test]
fn what_cannot_be_saved_is_explained_and_changes_nothing() {
    let full: String = (1..=8).map(|it| format!("- name: balsa-modules-{it}\n")).collect();
    let own = "{name: balsa, files: [balsa.toml]}";
    let remote = "[[module]]\nname = \"kvstore-copy\"\nurl = \"https://shop.test/a.wasm\"";
    let installed = "[[module]]\nname = \"kvstore-copy\"\npath = \"/usr/share/a.wasm\"";
    for (kustomization, config, noise, why) in [
        (KUSTOMIZATION, CONFIG, 1 << 20, "its ConfigMap has room for 1048576"),
        (&format!("configMapGenerator:\n- {own}\n{full}"), CONFIG, 0, "all are in use"),
        (&format!("configMapGenerator: [{own}]"), CONFIG, 0, "- name: balsa-modules-1"),
        ("resources: [../base]", CONFIG, 0, "such as k8s/base"),
        ("", CONFIG, 0, "such as k8s/base"),
        ("configMapGenerator: [", CONFIG, 0, "kustomization.yaml is not valid"),
        (KUSTOMIZATION, "[[module]", 0, "balsa.toml is not valid"),
        (KUSTOMIZATION, "module = []", 0, "as [[module]] sections"),
        (KUSTOMIZATION, remote, 0, "from https://shop.test/a.wasm"),
        (KUSTOMIZATION, installed, 0, "from /usr/share/a.wasm"),
    ] {
        let dir = manifests(kustomization.as_bytes(), config.as_bytes());
        let ran = save(&module("copy", noise), dir.path()).exits(Exit::Usage);
        assert!(ran.err.contains(why), "{}", ran.err);
        assert_eq!(read(dir.path(), "kustomization.yaml"), kustomization);
        assert_eq!(read(dir.path(), "balsa.toml"), config);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3);
    }
}
