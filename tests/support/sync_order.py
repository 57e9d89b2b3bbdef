"""Reads the output of strace, and checks that metlog relies only on what a power cut would leave on the disk.

The model is the least that POSIX promises. A file's content is on disk once a sync of the file has begun after the last
write, and succeeded. A name is on disk once the same holds for its directory, and for each directory above.
"""

import json
import re
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

CALLS = "openat|p?writev?(64)?|ftruncate|send(to|msg)|recvfrom|f(data)?sync|(rename|link|unlink|mkdir)(at2?)?"
STRACE = ["strace", "--follow-forks", "--seccomp-bpf", "--decode-fds=path", "-s", "4096", f"--trace=/^({CALLS})$"]
# A test puts such a mark into each request and each line of a log, so that the mark's record can be found.
MARK = re.compile(r"(?:request|line)-\d+-mark")
QUOTED = re.compile(r'"((?:[^"\\]|\\.)*)"')


@dataclass
class Call:
    """A system call. `began` and `ended` are numbers of lines in the trace."""

    name: str
    text: str
    began: int
    ended: int

    @property
    def has_failed(self):
        return re.search(r"\) += -1 \w+ \([^()]*\)$", self.text) is not None

    @property
    def descriptor(self):
        """The file or socket of the first argument."""
        return Path(re.match(r"\w+<(.*?)>", self.text)[1])

    @property
    def paths(self):
        return [Path(path) for path in QUOTED.findall(self.text)]


def read_calls(lines, first_number):
    """The calls of a trace. strace splits a call in two lines if another thread makes a call meanwhile."""
    calls, unfinished = [], {}
    for number, line in enumerate(lines, first_number):
        thread, text = line.split(maxsplit=1)
        if resumed := re.match(r"<\.\.\. \w+ resumed>(.*)", text):
            if call := unfinished.pop(thread, None):
                call.text, call.ended = call.text + resumed[1], number
        elif begun := re.match(r"(\w+)\((.*?)( <unfinished \.\.\.>)?$", text):
            calls.append(Call(begun[1], begun[2], number, number))
            if begun[3]:
                unfinished[thread] = calls[-1]
    return calls


@dataclass
class File:
    """A file, under however many names. Times are numbers of lines in the trace."""

    writes: list[int] = field(default_factory=list)
    synced_at: int = 0
    last_write: str = ""

    @property
    def is_synced(self):
        return not self.writes or self.synced_at > self.writes[-1]

    @property
    def has_safe_first_record(self):
        """For a segment, whose first write is its header."""
        return self.synced_at > self.writes[1]


def segment_of(path):
    """The number of a segment's file in the journal, or `None` for any other path."""
    found = re.search(r"/journal/segment-(\d+)\.mlj$", str(path))
    return found and int(found[1])


class Disk:
    """Follows the traces of one listener's runs. By rule, `faults` has the first fault, and `checked` the checks."""

    def __init__(self, data, warehouse):
        self.data, self.warehouse = data, warehouse
        self.sink_directories = {"parquet": warehouse, "graphite": data / "graphite", "http": data / "set_aside/http"}
        self.files, self.named_at, self.directory_synced_at = {}, {}, {}
        self.records, self.requests = {}, {}
        # The receipts under their final name, and those among them that are on disk.
        self.receipts, self.safe_receipts = {}, {}
        self.faults, self.checked = {}, Counter()
        self.next_line, self.start_up_segment = 1, None

    def follow(self, trace):
        """Checks each call against the state at its beginning, and applies the call at its end."""
        lines = trace.read_text().splitlines()
        calls = [call for call in read_calls(lines, self.next_line) if not call.has_failed]
        self.next_line += len(lines)
        steps = [(call.began, 0, self.check, call) for call in calls]
        steps += [(call.ended, 1, self.apply, call) for call in calls]
        for *_, step, call in sorted(steps, key=lambda step: step[:2]):
            step(call)

    def forget_syncs(self):
        """After a kill, the next process cannot know which of its segments and directories were synced."""
        # A segment that has a record is known to have a safe name, by the rule for first records.
        for directory in self.directory_synced_at.keys() - {self.data / "journal"}:
            if directory.is_relative_to(self.data) or directory.is_relative_to(self.warehouse):
                self.directory_synced_at[directory] = 0
        for file in self.segments().values():
            file.synced_at = 0

    def segments(self):
        """The segments that have records. The first write to a segment's file is its header."""
        written = {segment_of(path): file for path, file in self.files.items() if len(file.writes) > 1}
        return {number: file for number, file in written.items() if number}

    def below(self, directory):
        """The files below a directory, except for temporary ones."""
        return [path for path in self.files if path.is_relative_to(directory) and not path.name.startswith(".")]

    def apply(self, call):
        if call.name == "openat" and "O_CREAT" in call.text and call.paths[0] not in self.files:
            self.files[call.paths[0]], self.named_at[call.paths[0]] = File(), call.ended
        elif call.name.startswith("mkdir"):
            self.named_at[call.paths[0]] = call.ended
        elif call.name.startswith(("rename", "link")):
            self.apply_new_name(call, *call.paths)
        elif call.name.startswith("unlink"):
            self.files.pop(call.paths[0], None)
        elif call.name == "recvfrom" and (mark := MARK.search(call.text)):
            self.requests[call.descriptor] = mark[0]
        elif call.name.endswith("sync") and call.text.endswith("= 0"):
            self.apply_sync(call, call.descriptor)
        elif re.match("p?write|ftruncate", call.name) and (file := self.files.get(call.descriptor)):
            file.writes.append(call.ended)
            file.last_write = call.text
            for mark in MARK.findall(call.text) if segment_of(call.descriptor) else []:
                self.records.setdefault(mark, (call.descriptor, file, call.ended))

    def apply_new_name(self, call, old, new):
        self.files[new] = self.files.get(old, File())
        # A queued window changes its name with each stage of its delivery, and is safe under any of these names.
        is_stage = old.parent == self.data / "graphite" and not old.name.startswith(".")
        self.named_at[new] = self.named_at[old] if is_stage else call.ended
        if call.name.startswith("rename") and old != new:
            self.files.pop(old, None)
        if new == self.data / "receipts.json":
            self.receipts = self.receipts_in(new)

    def apply_sync(self, call, path):
        if file := self.files.get(path):
            file.synced_at = max(file.synced_at, call.began)
        else:
            self.directory_synced_at[path] = max(self.directory_synced_at.get(path, 0), call.began)
        if self.has_safe_name(self.data / "receipts.json"):
            self.safe_receipts = self.receipts

    def receipts_in(self, path):
        """The last segment that each sink has, according to a file of receipts."""
        return json.loads(json.loads(QUOTED.search(self.files[path].last_write)[0]))["sinks"]

    def has_safe_name(self, path):
        created = [entry for entry in [path, *path.parents] if entry in self.named_at]
        return all(self.directory_synced_at.get(entry.parent, 0) > self.named_at[entry] for entry in created)

    def require(self, rule, holds, call, subject):
        self.checked[rule] += 1
        if not holds:
            self.faults.setdefault(rule, f"{subject} is not on disk at {call.name}({call.text[:300]}")

    def require_files(self, rule, paths, call):
        for path in paths:
            self.require(rule, self.files[path].is_synced, call, f"the content of {path}")
            self.require(rule, self.has_safe_name(path), call, f"the name {path}")

    def require_record(self, rule, mark, call):
        path, file, written_at = self.records.get(mark, (self.data, File(), self.next_line))
        self.require(rule, file.synced_at > written_at, call, f"the record of {mark}")
        self.require(rule, self.has_safe_name(path), call, f"the name {path}")

    def check(self, call):
        if call.name.startswith(("rename", "link")):
            self.check_new_name(call, *call.paths)
        elif call.name.startswith("unlink"):
            self.check_deletion(call, call.paths[0])
        elif re.match("write|send", call.name) and '"HTTP/1.1 2' in call.text and call.descriptor in self.requests:
            self.require_record("response", self.requests.pop(call.descriptor), call)
        elif call.name == "write" and segment_of(call.descriptor) and len(self.files[call.descriptor].writes) == 1:
            self.check_first_record(call, call.descriptor)

    def check_first_record(self, call, path):
        self.require_files("first record", [path], call)
        # Only a record that start-up writes relies on the older segments, whose counts it includes.
        if '\\"by_start\\":true' in call.text:
            self.start_up_segment = self.files[path]
            for number, file in self.segments().items():
                self.require("replayed segment", file.is_synced, call, f"segment {number}")

    def check_new_name(self, call, old, new):
        # The reserve has no content, and a running listener writes its announcement again and again.
        if new != self.data / "reserve" and not new.is_relative_to(self.warehouse / "listeners"):
            self.require("new name", self.files.get(old, File()).is_synced, call, f"the content of {old}")
        if new == self.data / "receipts.json":
            self.check_receipts(call, self.receipts_in(old))
        elif new.suffix == ".state":
            # A state has the positions in logs, so the lines before these positions must not be lost.
            for mark, (path, *_) in self.records.items():
                if mark.startswith("line") and path in self.files and path.stem < new.stem:
                    self.require_record("position in a log", mark, call)
        elif new.is_relative_to(self.warehouse / "catalog/messages"):
            self.require_files("manifest", self.below(self.warehouse / "merged/messages"), call)
        elif new.is_relative_to(self.warehouse / "messages"):
            for number, file in self.segments().items():
                if str(number) in new.name:
                    self.require("stored segment", file.is_synced, call, f"segment {number}")

    def check_receipts(self, call, receipts):
        # Start-up corrects the receipts by the counts in its first record, and then deletes the delivered segments.
        self.require("start-up", self.start_up_segment.has_safe_first_record, call, "the first record")
        for sink, last in receipts.items():
            for number in range(self.receipts.get(sink, last) + 1, last + 1):
                paths = self.below(self.sink_directories[sink])
                if sink == "http":
                    # Documents are not named after their segment, so take all that this run has set aside.
                    paths = [path for path in paths if self.named_at[path] > self.start_up_segment.writes[0]]
                else:
                    paths = [path for path in paths if str(number) in path.name]
                self.require_files(f"receipt of {sink}", paths, call)

    def check_deletion(self, call, path):
        if (number := segment_of(path)) in self.segments():
            is_delivered = min(self.safe_receipts.values(), default=0) >= number
            self.require("deleted segment", is_delivered, call, "a receipt")
            # The next segment's first record has the counts so far.
            following = self.segments()[min(later for later in self.segments() if later > number)]
            self.require("deleted segment", following.has_safe_first_record, call, "the next segment")
            copies = [path for path in self.files if path.parent == self.data / "set_aside"]
            self.require_files("set aside", copies, call)
        elif path.is_relative_to(self.warehouse / "messages") and path.name.startswith("test-"):
            relied_on = self.below(path.parent) + self.below(self.warehouse / "catalog/messages")
            self.require_files("deleted original", relied_on, call)
