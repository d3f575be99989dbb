"""The alerts and the dashboard in k8s/overlays/monitoring and k8s/prometheus, with promtool.

node/tests/cluster/monitoring/metrics.rs compares the names of metrics and labels with those of a real node.
"""

import json
import os
import re
import shutil
import subprocess
import textwrap

import pytest
import yaml
from conftest import ROOT, rendered

MONITORING = ROOT / "k8s/overlays/monitoring"
PLAIN = ROOT / "k8s/prometheus"
RULES = yaml.safe_load((MONITORING / "prometheusrule.yaml").read_text())["spec"]
ALERTS = {rule["alert"]: rule for group in RULES["groups"] for rule in group["rules"]}
DASHBOARD = json.loads((MONITORING / "dashboard.json").read_text())


def promtool(*arguments):
    if not shutil.which("promtool"):
        pytest.skip("without promtool")
    ran = subprocess.run(["promtool", *arguments], capture_output=True, text=True)
    return ran.returncode, ran.stdout + ran.stderr


@pytest.fixture
def write(tmp_path):
    def write(name, content):
        (tmp_path / name).write_text(yaml.safe_dump(content))
        return tmp_path / name

    return write


def test_rules_are_valid(write):
    code, output = promtool("check", "rules", "--lint=all", "--lint-fatal", write("a.yaml", RULES))
    assert code == 0, output
    mistake = {"groups": [{"name": "a", "rules": [{"alert": "A", "expr": "sum(balsa_ready"}]}]}
    assert promtool("check", "rules", write("b.yaml", mistake))[0] != 0


def labels_text(labels):
    return "{%s}" % ",".join(f'{name}="{value}"' for name, value in labels.items())


def test_alerts_fire_when_they_should_and_only_then(write):
    check_firing(write, RULES, (ROOT / "k8s/tests/alerts.yaml").read_text())


def test_the_same_alerts_fire_without_the_labels_of_kubernetes(write):
    text = (ROOT / "k8s/tests/alerts.yaml").read_text()
    for old, new in {
        r".*(kube_cronjob|BalsaBackupOld).*\n": "",
        r',job="balsa-headless"|, job: balsa-headless|namespace="a",(?=pod="web")': "",
        r'namespace(="|: )a\b': r"job\1balsa",
        r'namespace(="|: )': r"job\1balsa-",
        r"\bpod\b": "instance",
    }.items():
        text = re.sub(old, new, text)
    check_firing(write, yaml.safe_load((PLAIN / "balsa.rules.yml").read_text()), text)


def test_the_rules_for_plain_prometheus_are_up_to_date():
    text = subprocess.check_output([PLAIN / "generate"], text=True)
    assert (PLAIN / "balsa.rules.yml").read_text() == text, "see k8s/prometheus/generate"
    assert re.findall("namespace|pod|kube|headless", text) == []


def test_the_documented_scrape_configuration_is_valid():
    code, output = promtool("check", "config", "--lint-fatal", PLAIN / "prometheus.yml")
    assert code == 0 and f"{len(ALERTS) - 1} rules found" in output, output
    assert (PLAIN / "prometheus.yml").read_text() in (ROOT / "docs/reference/alerts.md").read_text()


def check_firing(write, rules, text):
    """alerts.yaml lists the alerts that fire at the end of each test, or at the time `at`."""
    tests = yaml.safe_load(text)
    alerts = [rule["alert"] for group in rules["groups"] for rule in group["rules"]]
    fired = set()
    for test in tests["tests"]:
        expected, time = test.pop("alert_rule_test"), test.pop("at", "119m")
        expected = {} if expected == "NONE" else expected
        fired |= expected.keys()
        # promtool's own tests of alerts also compare all labels and texts.
        test["promql_expr_test"] = []
        for alert in alerts:
            series = expected.get(alert, [])
            names = ", ".join(["alertname", *(series[0] if series else [])])
            query = f'ALERTS{{alertname="{alert}", alertstate="firing"}}'
            samples = [
                {"labels": labels_text({"alertname": alert, **labels}), "value": 1}
                for labels in series
            ]
            test["promql_expr_test"].append(
                {"expr": f"count by ({names}) ({query})", "eval_time": time, "exp_samples": samples}
            )
    assert fired == set(alerts), "each alert has a test in which it fires"
    write("rules.yaml", rules)
    code, output = promtool("test", "rules", write("test.yaml", tests))
    assert code == 0, output


@pytest.mark.parametrize("alert", ALERTS.values(), ids=ALERTS)
def test_an_alert_has_a_severity_and_texts(alert):
    annotations = alert["annotations"]
    assert alert["labels"]["severity"] in ("critical", "warning")
    assert annotations.keys() == {"summary", "description", "runbook"}
    assert "$labels.namespace" in annotations["summary"]
    assert annotations["runbook"] == f"docs/reference/alerts.md#{alert['alert'].lower()}"


def test_the_page_of_alerts_is_current():
    """Generates all but the remedies, which follow the first paragraph of each section."""
    page = ROOT / "docs/reference/alerts.md"
    current, *sections = page.read_text().split("\n## ")
    remedies = {name: rest for name, _, *rest in (each.split("\n\n") for each in sections)}

    for name, alert in ALERTS.items():
        assert remedies.get(name), f"add a section ## {name}, with any paragraph and the remedy"
        sentences = re.split(r"(?<=\.) ", alert["annotations"]["description"])
        meaning = " ".join(sentence for sentence in sentences if "{{" not in sentence)
        assert meaning, f"the description of {name} needs a sentence without a template"
        opening = textwrap.fill(f"**{alert['labels']['severity'].title()}.** {meaning}", 100)
        current += "\n\n".join([f"\n## {name}", opening, *remedies[name]])

    if "BALSA_UPDATE_DOCS" in os.environ:
        page.write_text(current)
    assert page.read_text() == current, "run with BALSA_UPDATE_DOCS=1 to renew the page"


def test_the_queries_of_the_dashboard_are_valid(write):
    panels = DASHBOARD["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    assert len(queries) > 30
    for name, value in {"$__rate_interval": "5m", "$namespace": "a", "$pod": "b"}.items():
        queries = [query.replace(name, value) for query in queries]
    assert not any("$" in query for query in queries)
    rules = [{"record": f"query:{at}", "expr": query} for at, query in enumerate(queries)]
    file = write("queries.yaml", {"groups": [{"name": "dashboard", "rules": rules}]})
    code, output = promtool("check", "rules", file)
    assert code == 0, output


def test_the_panels_of_the_dashboard_do_not_overlap():
    panels = DASHBOARD["panels"]
    assert len({panel["id"] for panel in panels}) == len(panels)
    taken = set()
    for panel in panels:
        x, y, width, height = (panel["gridPos"][key] for key in "xywh")
        cells = {(x + column, y + row) for column in range(width) for row in range(height)}
        assert x + width <= 24 and not cells & taken, panel["title"]
        taken |= cells


def test_prometheus_finds_the_servers():
    monitor = yaml.safe_load((MONITORING / "servicemonitor.yaml").read_text())["spec"]
    labels = monitor["selector"]["matchLabels"].items()
    [endpoint] = monitor["endpoints"]
    services = [
        each
        for each in rendered("base")
        if each["kind"] == "Service"
        and each["metadata"]["labels"].items() >= labels
        and endpoint["port"] in [port["name"] for port in each["spec"]["ports"]]
    ]
    assert [each["metadata"]["name"] for each in services] == ["balsa-headless"]
    # The label `job` is the name of the Service.
    expressions = " ".join(alert["expr"] for alert in ALERTS.values())
    assert set(re.findall(r'\bjob="([^"]*)"', expressions)) == {"balsa-headless"}


def test_grafana_finds_the_dashboard():
    [config] = [each for each in rendered("overlays/monitoring") if each["kind"] == "ConfigMap"]
    assert config["metadata"]["labels"]["grafana_dashboard"] == "1"
    assert json.loads(config["data"]["balsa.json"]) == DASHBOARD
