"""100,000 live series that close at the end of each window, beside messages: the close must not stop intake."""
import ctypes, pathlib, sys, time
sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))
from attack import BEYOND_MIB, MEMORY_MIB, Sender, accounted, attacked, compiled, in_background, kept_up, main

SERIES, VALUES_PER_SECOND, SECONDS = 100_000, 200_000, 12
# One value a datagram, which Python cannot send this fast.
FLOOD = r"""
#include <stdio.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>
static double now(void) { struct timespec t; clock_gettime(CLOCK_MONOTONIC, &t); return t.tv_sec + t.tv_nsec / 1e9; }
int flood(int to, int series, int per_second, int seconds) {
    char line[64];
    int sent = 0;
    for (double begun = now(), stalled = 0, elapsed; (elapsed = now() - begun) < seconds;) {
        double behind = elapsed - stalled - (double)sent / per_second;
        if (behind < 0) usleep(500);
        else if (behind > 0.1) stalled += behind; /* Catching up would be a burst far above the rate. */
        else sent += send(to, line, sprintf(line, "series.of.some.length.%d:%d|ms", sent % series, sent % 97), 0) > 0;
    }
    return sent;
}
"""


def attack(binary):
    with attacked(binary, flush="2s", roll="5s", statsd=f"series_max = {2 * SERIES}\n", limit_mib=MEMORY_MIB + 2 * BEYOND_MIB) as metlog:
        values, messages, ended = Sender(metlog.statsd), Sender(metlog.metlog), []
        flood = ctypes.CDLL(compiled(FLOOD, metlog.folder)).flood

        def beside():
            while not ended:
                messages.send([b'{"type":"beside"}'] * 500, 5_000)

        thread = in_background(beside)
        values.sent = flood(values.socket.fileno(), SERIES, VALUES_PER_SECOND, SECONDS)
        ended.append(True)
        thread.join()
        sent = values.sent + messages.sent
        ledger = accounted(metlog, sent)
        dropped = kept_up(ledger["dropped_by_kernel"], sent)
        assert ledger["rejected"] + ledger["dropped"] == 0, ledger
        slowest = 0.0
        for _ in range(20):
            began = time.monotonic()
            metlog.get("/metrics")
            slowest = max(slowest, time.monotonic() - began)
        return f"{values.sent // SECONDS} values a second, {SERIES} series, {dropped} dropped; /metrics within {slowest * 1000:.0f} ms"


main(attack)
