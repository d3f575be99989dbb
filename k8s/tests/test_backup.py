"""The CronJob for backups, and its script with a fake `balsa`."""

import os
import re
import subprocess

from conftest import ROOT, pod_of, rendered

SCRIPT = ROOT / "k8s/overlays/nightly-backup/backup.sh"


def backing_up(tmp_path, backups):
    """A function that runs the script on a day, with these commands as `balsa`."""
    (tmp_path / "date").write_text("#!/bin/sh\necho $NOW\n")
    (tmp_path / "date").chmod(0o755)

    def run(day, balsa):
        (tmp_path / "balsa").write_text(f"#!/bin/sh\n{balsa}\n")
        (tmp_path / "balsa").chmod(0o755)
        env = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "NOW": f"2026010{day}T021700Z"}
        return subprocess.run(["sh", SCRIPT, backups, "3"], env=env).returncode

    return run


def cluster(digit):
    """A `balsa` that writes how a backup of this cluster begins."""
    header = "balsa backup 1\\n\\060\\0\\0\\0\\n "
    return f'[ "$1" = backup ] && printf "{header}%s" {digit * 32} >"$2"'


def named(*days):
    return [f"balsa-2026010{day}T021700Z.backup" for day in days]


def test_the_newest_backups_are_kept_and_a_failed_one_deletes_nothing(tmp_path):
    backups = tmp_path / "backups of balsa"
    (backups / "lost+found").mkdir(parents=True)
    run = backing_up(tmp_path, backups)

    for day in range(1, 6):
        assert run(day, cluster("a")) == 0
    names = named(3, 4, 5)
    assert sorted(os.listdir(backups)) == [*names, "latest", "lost+found"]
    assert os.readlink(backups / "latest") == names[-1]

    assert run(6, 'echo half >"$2.partial-1"; exit 3') == 3
    assert [name for name in sorted(os.listdir(backups)) if name.endswith(".backup")] == names
    assert run(6, "exit 3") == 3
    assert sorted(os.listdir(backups)) == [*names, "latest", "lost+found"]


def test_backups_of_one_cluster_displace_no_other_file(tmp_path):
    backups = tmp_path / "backups"
    backups.mkdir()
    run = backing_up(tmp_path, backups)

    assert run(1, 'echo unknown >"$2"') == 1
    for day, digit in enumerate("aabbbbb", 2):
        assert run(day, cluster(digit)) == 0
    assert sorted(os.listdir(backups)) == [*named(1, 2, 3, 6, 7, 8), "latest"]


def documented_overlay():
    section = (ROOT / "docs/operating/backups.md").read_text().split("### Every night")[1]
    return re.search(r"kubectl apply .*-k k8s/(\S+)", section)[1]


def mounted(overlay, secrets):
    """Each file that the job gets if these Secrets exist, and the Secret that it comes from."""
    [job] = [it for it in rendered(overlay) if it["kind"] == "CronJob"]
    [volume] = [it for it in pod_of(job)["spec"]["volumes"] if {"secret", "projected"} & set(it)]
    whole = [{"path": name} for name in ["ca.crt", "tls.crt", "tls.key"]]
    sources = [it["secret"] for it in volume["projected"]["sources"] if "secret" in it]
    present = [it for it in sources if it["name"] in secrets]
    assert all(it["optional"] for it in sources)
    return {item["path"]: it["name"] for it in present for item in it.get("items", whole)}


def test_the_job_never_gets_the_servers_key():
    overlay = documented_overlay()
    assert mounted(overlay, []) == {}
    assert mounted(overlay, ["balsa-tls"]) == {"ca.crt": "balsa-tls"}
    own = dict.fromkeys(["tls.crt", "tls.key"], "balsa-backup-tls")
    assert mounted(overlay, ["balsa-tls", "balsa-backup-tls"]) == {"ca.crt": "balsa-tls"} | own
