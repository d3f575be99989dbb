"""The packages on hosts with systemd, installed with the commands of the manual."""

import json
import time

import pytest
from conftest import build_module, make_package
from shell import commands, run, until

STRANGER = "balsa --peers 127.0.0.1:6001 backup stolen.backup 2>&1 || true"
INSTALL = commands("docs/start/install.md")
ADD = """balsa call Basket/Add '{"name": "apples", "amount": 2}'"""
# The container has its own cgroups, which systemd must be able to write.
BOOT = """
for tree in $(findmnt -nlo TARGET -t cgroup,cgroup2); do mount -o remount,bind,rw $tree; done
useradd --create-home user
echo 'user ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/user
exec /sbin/init
"""
# Not privileged, so systemd leaves the machine's devices and settings alone. Without Docker's
# filter of system calls, only that of the unit applies.
CONTAINER = """--detach --network hosts --cgroupns private --tmpfs /run --env container=docker
--cap-add SYS_ADMIN --cap-add SYS_PTRACE
--security-opt seccomp=unconfined --security-opt apparmor=unconfined"""


class Host:
    """A container in which an ordinary user has sudo."""

    def __init__(self, docker, name):
        self.docker, self.name = docker, f"{name}.example.com"
        names = "--name", self.name, "--hostname", name
        docker("run", *names, *CONTAINER.split(), "host", "sh", "-ec", BOOT)
        until(lambda: self.sh("systemctl is-active multi-user.target"))

    def sh(self, script, **options):
        user = "--user", "user", "--workdir", "/home/user"
        bash = "bash", "-e", "-o", "pipefail", "-c", script
        return self.docker("exec", *user, self.name, *bash, **options)

    def receive(self, *files):
        for file in files:
            self.docker("cp", file, f"{self.name}:/home/user/")

    def unit(self, name):
        return self.sh(f"systemctl show balsa --value --property {name}")

    def becomes_ready(self):
        until(lambda: self.unit("ActiveState") == "failed" or self.sh("balsa health"))
        assert self.unit("ActiveState") == "active"

    def stays_down_after(self, code):
        # A unit that waits for its restart is "activating".
        until(lambda: self.unit("ActiveState") == "failed")
        assert (self.unit("ExecMainStatus"), self.unit("NRestarts")) == (str(code), "0")


@pytest.fixture
def boot(docker):
    yield lambda name: Host(docker, name)
    for container in docker("ps", "--quiet").split():
        print(docker("exec", container, "journalctl", "--unit=balsa", "--lines=40"))
    docker("rm", "--force", *docker("ps", "--all", "--quiet").split())


@pytest.fixture
def host(boot, packages):
    """A host with the files of `make package`."""
    host = boot("own")
    host.receive(*packages.iterdir())
    return host


@pytest.fixture(scope="module")
def basket(packages, tmp_path_factory):
    """A new module from the binary in the .deb. It is built here, because hosts have no Rust."""
    directory = tmp_path_factory.mktemp("author")
    run("dpkg-deb", "--extract", *packages.glob("*.deb"), directory)
    return build_module(directory / "usr/bin/balsa", directory)


def test_the_deb_starts_nothing_and_its_binary_runs_a_local_cluster(host):
    host.sh("sudo apt-get install --yes ./balsa_*.deb")
    assert (host.unit("ActiveState"), host.unit("UnitFileState")) == ("inactive", "disabled")
    host.sh("balsa up --check --once")
    host.sh("balsa up --module etcd --dir etcd --nodes 1 --port 2379 --check --once")
    host.sh("grep /usr/share/balsa/modules/etcd.wasm etcd/balsa.toml")
    host.sh("balsa-etcd-import --version")


def test_the_deb_gives_a_newly_mounted_disk_to_its_user(host):
    host.sh("sudo mkdir /var/lib/balsa; sudo mount -t tmpfs -o mode=755 disk /var/lib/balsa")
    host.sh("sudo apt-get install --yes ./balsa_*.deb")
    assert host.sh("stat -c '%U:%G %a' /var/lib/balsa") == "balsa:balsa 700"


def test_the_static_binary_loads_no_resolver_of_the_host(host):
    host.sh("tar -xf balsa-*-linux.tar.gz --strip-components 1")
    host.sh("grep '^hosts:.*myhostname.*dns' /etc/nsswitch.conf")
    # Only DNS has this name.
    assert "refused" in host.sh(f"bin/balsa health --http {host.name}:1", status=3)


@pytest.mark.parametrize(("way", "prefix"), [("The .deb", "/usr"), ("The tarball", "/usr/local")])
def test_the_confined_service_runs_a_new_module_and_survives_a_kill(host, basket, way, prefix):
    host.sh(INSTALL[way])
    assert host.sh("sudo systemd-analyze verify balsa.service 2>&1") == ""
    assert "--allow-breaking" in host.sh("man balsa module-push")
    host.sh(f"source {prefix}/share/bash-completion/completions/balsa; complete -p balsa")
    host.sh(f"grep BalsaFileProblem {prefix}/share/balsa/balsa.rules.yml")
    host.becomes_ready()
    host.receive(basket)
    host.sh("sudo balsa --socket /var/lib/balsa/data/balsa.sock module push basket.wasm")
    assert json.loads(host.sh(ADD)) == {"total": "2"}

    # In a container, systemd silently leaves out what it cannot set up.
    process = f"/proc/{host.unit('MainPID')}"
    status = host.sh(f"cat {process}/status")
    for line in "Seccomp:\t2", "NoNewPrivs:\t1", "CapBnd:\t0000000000000000":
        assert line in status
    assert host.sh(f"stat -c %U {process}") == "balsa"
    assert "Read-only" in host.sh(f"sudo touch {process}/root/etc/balsa/new", status=1)
    assert "memfd:" in host.sh(f"sudo ls -l {process}/fd || true"), "no fallback was needed"
    print(host.sh("systemd-analyze security --threshold=20 balsa | tail -n 1"))

    host.sh("sudo systemctl reload balsa")
    until(lambda: "SIGHUP" in host.sh("sudo journalctl --unit balsa"))
    assert process == f"/proc/{host.unit('MainPID')}"

    host.sh("sudo systemctl kill --signal KILL balsa")
    until(lambda: host.unit("NRestarts") == "1")
    host.becomes_ready()
    assert json.loads(host.sh(ADD)) == {"total": "4"}


def test_the_confined_service_archives_to_a_mounted_directory(host):
    archive = "/mnt/balsa-archive"
    host.sh("sudo apt-get install --yes ./balsa_*.deb")
    host.sh(f"sudo mkdir {archive}; sudo mount -t tmpfs -o mode=700 shared {archive}")
    host.sh(f"sudo chown balsa: {archive}")
    host.sh(f"""echo '[archive]\nurl = "{archive}"' | sudo tee -a /etc/balsa/balsa.toml""")
    host.sh("sudo systemctl start balsa")
    until(lambda: "archive: restores to" in host.sh("balsa status"))
    host.sh("balsa put hello world; sudo systemctl stop balsa")
    host.sh("sudo mv -T /var/lib/balsa/data /var/lib/balsa/data.old")
    host.sh(f"sudo -u balsa balsa restore {archive} --config /etc/balsa/balsa.toml --name balsa-0")
    host.sh("sudo systemctl start balsa")
    host.becomes_ready()
    assert host.sh("balsa get hello") == "world"


def test_an_invalid_configuration_causes_no_restart(host):
    host.sh("sudo apt-get install --yes ./balsa_*.deb")
    host.sh("echo 'colour = 1' | sudo tee -a /etc/balsa/balsa.toml")
    host.sh("sudo systemctl start --no-block balsa")
    host.stays_down_after(2)
    until(lambda: "unknown field `colour`" in host.sh("sudo journalctl --unit balsa"))


def test_a_purge_stops_the_node_and_keeps_its_data(host):
    host.sh(INSTALL["The .deb"])
    host.becomes_ready()
    host.sh("balsa put hello world")
    process = host.unit("MainPID")
    assert "/var/lib/balsa is kept" in host.sh("sudo apt-get purge --yes balsa")
    left = host.sh(f"test ! -e /proc/{process}; sudo find /etc -name 'balsa*'")
    assert left == "/etc/balsa-peers"
    host.sh(INSTALL["The .deb"])
    host.becomes_ready()
    assert host.sh("balsa get hello") == "world"
    assert "TLS_REQUIRED" in host.sh(STRANGER)


def test_only_a_new_host_requires_tls_of_peers(host):
    host.sh(INSTALL["The .deb"])
    host.becomes_ready()
    assert "TLS_REQUIRED" in host.sh(STRANGER)
    host.sh("! sudo -u balsa cat /etc/balsa-peers/ca.key")

    # Data without certificates, as an earlier package has left it.
    host.sh("sudo apt-get purge --yes balsa; sudo rm -r /etc/balsa-peers")
    host.sh("sudo rm /var/lib/balsa/data/tls-modes")
    host.sh(INSTALL["The .deb"])
    host.becomes_ready()
    assert "peer port of balsa-0 is open" in host.sh("balsa status 2>&1")
    host.sh(commands("docs/operating/security.md")["The .deb"])
    until(lambda: "TLS_REQUIRED" in host.sh(STRANGER))


def test_the_page_for_three_hosts_works(host, boot, binary, basket, tmp_path):
    nodes = [boot(name) for name in "abc"]
    host.sh("sudo apt-get install --yes ./balsa_*.deb; mkdir .ssh")
    key = host.sh("ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/*.pub")
    for node in nodes:
        node.sh(f"mkdir .ssh; echo '{key}' >.ssh/authorized_keys")
        host.sh(f"ssh -o StrictHostKeyChecking=accept-new {node.name} true")

    page = commands("docs/operating/hosts.md", below="Deploy on three hosts")
    upgrade = page.pop("Upgrade")
    print(host.sh("".join(page.values()) + "declare -p hosts ${!BALSA_@} >session"))

    def operator(script, **options):
        return host.sh(f"source session\n{script}", **options)

    assert "NOT_ALLOWED" in operator("BALSA_CERT= BALSA_KEY= balsa get hello", status=5)
    assert "TLS: clients required, peers required" in operator("balsa status")
    assert "denied" in nodes[0].sh("cat /etc/balsa/tls/tls.key", status=1)
    host.receive(basket)
    operator(f"balsa module push basket.wasm; {ADD}")

    print("--- the backup is restored on a fourth host")
    host.sh("install -m 644 first.backup /tmp")
    # The backup has rules, so a file without any would allow nothing.
    rule = '[[allow]]\nwho = ["*"]\ncall = ["*"]'
    host.sh(f"echo '{rule}' | sudo tee -a /etc/balsa/balsa.toml")
    host.sh("sudo -u balsa balsa restore /tmp/first.backup --config /etc/balsa/balsa.toml")
    host.sh("sudo systemctl start balsa")
    host.becomes_ready()
    assert host.sh("balsa get hello") == "world"

    print("--- a later package restarts nothing by itself")
    make_package(binary, tmp_path, f"SOURCE_DATE_EPOCH={int(time.time())}")
    [later] = tmp_path.glob("packages/*.deb")
    host.sh("rm -f balsa_*.deb")
    host.receive(later)
    before = {each: each.unit("InvocationID") for each in [host, *nodes]}
    assert "one node at a time" in host.sh("sudo apt-get install --yes ./balsa_*.deb")
    assert host.unit("InvocationID") == before[host]
    operator(upgrade)
    for node in nodes:
        assert node.sh("dpkg-query --show balsa").split()[1] == later.name.split("_")[1]
        assert node.unit("InvocationID") != before[node]
    assert json.loads(operator(ADD)) == {"total": "4"}

    print("--- a removed node is not restarted")
    for node in nodes:
        node.sh("sudo sed -i 's/replicas = 3/replicas = 2/' /etc/balsa/balsa.toml")
    nodes[2].stays_down_after(6)
