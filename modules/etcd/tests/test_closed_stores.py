"""balsa-etcd-import with stores that need a password or a certificate."""

import os
import subprocess
import termios

import pytest
from moving import TOOL, before, certificates, copy, export, restore
from rig import PATIENCE, probe, until
from stores import Balsa, Etcd, environment, user

PASSWORD = "sésame ouvre-toi"
ROOT = f"--user=root:{PASSWORD}"
ENV = environment(BALSA_ETCD_FROM_PASSWORD=PASSWORD, BALSA_ETCD_TO_PASSWORD=PASSWORD)


@pytest.fixture(autouse=True)
def needs_balsa(baseline):
    if baseline:
        pytest.skip("one side is Balsa")


def close(etcd):
    etcd.ctl("user", "add", f"root:{PASSWORD}")
    etcd.ctl("user", "grant-role", "root", "root")
    etcd.ctl("auth", "enable")


@pytest.fixture
def closed(start):
    etcd = start(Etcd, flags=["--bcrypt-cost=4"])
    etcd.ctl("put", "a", "secret", "--lease", etcd.ctl("lease", "grant", "3600").split()[1])
    close(etcd)
    return etcd


class ClosedBalsa(Balsa):
    def wait_until_serving(self, node):
        self.running[node].until(lambda: self.are_ready([node]), "the node is ready")


def test_an_open_target_needs_a_flag_and_a_lost_token_is_replaced(closed, store, client, tmp_path):
    file = tmp_path / "password"
    flags = "--from-user=root", f"--from-password-file={file}"
    assert "--from-user" in copy(closed, store, check=False)
    file.write_text("wrong")
    assert "invalid user ID or password" in copy(closed, store, *flags, check=False)
    file.write_text(f"{PASSWORD}\n")
    assert "anyone can read Balsa" in copy(closed, store, *flags, check=False)
    assert client.Range(key=b"a").header.revision == 1

    # An unfinished import refuses reads, but will not for long.
    with before("Begin", client, lambda: closed.ctl(ROOT, "put", "late", "1")) as proxy:
        assert '"late"' in copy(closed, proxy, *flags, "--allow-open", check=False)
    assert "anyone can read Balsa" in copy(closed, store, *flags, check=False)

    def end_tokens():
        closed.ctl(ROOT, "auth", "disable")
        closed.ctl("user", "delete", "root")
        close(closed)

    with before("Begin", client, end_tokens) as proxy:
        copy(closed, proxy, *flags, "--allow-open")
    assert client.Range(key=b"a").kvs[0].value == b"secret"


def test_a_terminal_is_asked_for_the_password(closed, store):
    command = TOOL, "--from", closed.url(), "--to", store.url(), "--from-user=root", "--allow-open"
    keyboard, terminal = os.openpty()
    with (
        subprocess.Popen(command, stdin=terminal, stderr=terminal, env=environment()) as tool,
        open(keyboard, "r+b", buffering=0) as person,
        open(terminal),
    ):
        until(lambda: not termios.tcgetattr(terminal)[3] & termios.ECHO, "typing is hidden")
        assert b"Password of --from-user root" in person.read(100)
        person.write(f"{PASSWORD}\n".encode())
        assert tool.wait(PATIENCE) == 0


def test_certificates_close_a_store_but_an_unneeded_password_does_not(start, store, kubeadm_tls):
    flags = certificates(kubeadm_tls)[:3]
    assert "anyone can read Balsa" in copy(start(Etcd, tls=kubeadm_tls), store, *flags, check=False)
    assert "verified" in copy(start(Etcd), store, "--from-user=root", "--to-user=ann", env=ENV)


def test_there_and_back_with_passwords(closed, start, etcd):
    rule = '[[allow]]\nwho = ["user:root"]\ncall = ["*"]'
    store = start(ClosedBalsa, toml='config.rights = "off"\n' + user("root", PASSWORD) + rule)
    flags = "--from-user=root", "--to-user=root"
    copy(closed, store, *flags, env=ENV)
    assert "anyone can read etcd" in export(store, etcd, *flags, env=ENV, check=False)
    close(etcd)
    output = export(store, etcd, *flags, env=ENV)
    assert PASSWORD not in output
    restore(etcd, output, ETCDCTL_PASSWORD=PASSWORD)
    until(lambda: probe(etcd.port(), "/health"), "etcd runs")
    assert "all its keys are above" in export(store, etcd, *flags, env=ENV)
    assert etcd.ctl(ROOT, "get", "a").split() == ["a", "secret"]
