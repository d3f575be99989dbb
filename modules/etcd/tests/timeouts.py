"""Decides whether a failed test of an outside suite gets another attempt. Many allow a second or
less for a step, which a busy machine can exceed. A wrong answer must fail, however rare it is."""

import linecache
import re

TIMEOUT = re.compile(r"\btimed? ?out\b|TimeoutError|deadline.?exceeded|took too long", re.I)
# What a test has missed, as in "expected context deadline exceeded, got nil".
EXPECTATION = re.compile(r"\b(?:expected|want|DID NOT RAISE)\b.*?(?=\bgot\b|$)", re.I | re.M)
# The place of a message, and its text, whose further lines are indented more.
GO_MESSAGE = re.compile(r"^( +)(/.+?\.go):(\d+):(.*(?:\n\1 .*)*)", re.M)
GO_PANIC = re.compile(r"^(?:panic|fatal error): (.*?)(?=^goroutine |\Z)", re.M | re.S)
GO_TIMER = re.compile(r"case <-(?:time\.After|\w*time(?:r|out))", re.I)


def is_timeout(message):
    return bool(TIMEOUT.search(EXPECTATION.sub("", message)))


def has_go_only_timed_out(output):
    """`output` is from `-test.v -test.fullpath`. Only the source tells a failure from a log line,
    and shows that a timer has caused it."""
    verdicts = [is_timeout(panic) for panic in GO_PANIC.findall(output)]
    for _, path, number, message in GO_MESSAGE.findall(output):
        if not re.search(r"\.(Log|Skip)f?\(", linecache.getline(path, int(number))):
            follows_timer = GO_TIMER.search(linecache.getline(path, int(number) - 1))
            verdicts.append(follows_timer or is_timeout(message))
    return bool(verdicts) and all(verdicts)


def has_pytest_only_timed_out(report):
    """`report` is from `--junitxml`."""
    failures = [*report.iter("failure"), *report.iter("error")]
    # The message of an assertion quotes code, which may name a timeout.
    messages = [re.sub(r"(?s)\bassert .*", "", failure.get("message")) for failure in failures]
    return bool(messages) and all(map(is_timeout, messages))
