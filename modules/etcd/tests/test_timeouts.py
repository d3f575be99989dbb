"""Outside tests get another attempt only after a timeout."""

from xml.etree import ElementTree

import pytest
from timeouts import has_go_only_timed_out, has_pytest_only_timed_out

SOURCE = "t.Logf(text)\nt.Errorf(text)\ncase <-time.After(time.Second):\nt.Fatal(text)\n"
LOG, ERROR, TIMER = (f"    FILE:{line}: " for line in (1, 2, 4))


@pytest.mark.parametrize(
    ("lines", "is_repeated"),
    [
        ([LOG + "starting", TIMER + "no event"], True),
        ([ERROR + "expected nil, got context deadline exceeded"], True),
        ([ERROR, "        \tReceived unexpected error:", "        \trequest timed out"], True),
        (["panic: test timed out after 5m0s", "goroutine 1 [running]:"], True),
        ([ERROR + "expected revision 3, got 2"], False),
        ([ERROR + "expected context deadline exceeded, got nil"], False),
        ([ERROR + "TestDialTimeout has a wrong value"], False),
        ([LOG + "retrying after a timeout", ERROR + "wrong value"], False),
        ([TIMER + "no event", ERROR + "wrong value"], False),
        (["panic: index out of range", "goroutine 1 [running]:", "timeout.go:1"], False),
        ([], False),
    ],
)
def test_a_go_test_is_repeated_only_for_timeouts(lines, is_repeated, tmp_path):
    source = tmp_path / "a_test.go"
    source.write_text(SOURCE)
    assert has_go_only_timed_out("\n".join(lines).replace("FILE", str(source))) == is_repeated


@pytest.mark.parametrize(
    ("messages", "is_repeated"),
    [
        (["aetcd.exceptions.ConnectionTimeoutError", "Exception: context deadline exceeded"], True),
        (["TimeoutError", "AssertionError: assert b'1' == b'2'"], False),
        (["assert False\n +  where False = acquire(timeout=1)"], False),
        (["Failed: DID NOT RAISE <class 'aetcd.exceptions.WatchTimeoutError'>"], False),
        ([], False),
    ],
)
def test_a_suite_in_python_is_repeated_only_for_timeouts(messages, is_repeated):
    report = ElementTree.Element("testcase")
    for message in messages:
        ElementTree.SubElement(report, "failure", message=message)
    assert has_pytest_only_timed_out(report) == is_repeated
