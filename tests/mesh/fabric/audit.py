"""Compares every row of `pings` with the wire's log of the same train or handshake."""
import collections

from .hosts import TIMEOUT
from .network import NODES

ADDRESS = {node.name: node.address for node in NODES}
# The longest time from a round's first packet to its row.
ROUND_SECONDS = 2 * TIMEOUT + 2


def match(rows, exchanges):
    """Pairs (row, exchange) by 5-tuple and time. Either is None where it has no counterpart."""
    waiting = collections.defaultdict(list)
    for exchange in exchanges:
        waiting[exchange.kind, exchange.source, exchange.target, exchange.port].append(exchange)
    for row in sorted(rows, key=lambda row: row["at"]):
        candidates = waiting[row["kind"], ADDRESS[row["source"]], ADDRESS[row["target"]], row["source_port"]]
        found = next((at for at, exchange in enumerate(candidates) if row["at"] - 0.1 <= exchange.at <= row["arrived"] + 1), None)
        yield row, None if found is None else candidates.pop(found)
    yield from ((None, exchange) for left in waiting.values() for exchange in left)


def lost(exchange):
    """Probes of a train that did not reach a responder, and replies that did not come back."""
    return (exchange.sent & ~exchange.replied).bit_count(), (exchange.replied & ~exchange.returned).bit_count()


def is_train_right(row, train):
    """The counts are exact, except that a reply after the timeout may be received or unknown. A real loss may lack its direction
    only where no report reached the prober."""
    (forward, reverse), missed = lost(train), train.returned.bit_count() - row["received"]
    return (row["sent"] == train.sent.bit_count() and 0 <= missed <= train.overdue.bit_count()
            and row["lost_forward"] + row["lost_reverse"] + row["lost_unknown"] == forward + reverse + missed == row["timeouts"]
            and row["lost_forward"] <= forward and row["lost_reverse"] <= reverse and not (train.has_report and row["lost_unknown"]))


def is_handshake_right(row, handshake):
    """A connection counts one loss: in reverse if it waited for a retransmitted SYN-ACK, otherwise forward if a SYN was lost."""
    made = row["received"] if handshake.overdue else handshake.returned
    reverse = made and handshake.replied > 1 and handshake.returned_at - handshake.replied_at > 0.5
    expected = (made, made and not reverse and handshake.sent > 1, reverse, 1 - made, handshake.sent - 1)
    return (row["received"], row["lost_forward"], row["lost_reverse"], row["lost_unknown"] + row["refused"], row["syn_retransmits"]) == expected


def audit(pairs, kills):
    """Returns the totals of the wire and of the agents, and the pairs (row, exchange) that disagree."""
    totals, wrong = collections.Counter(), []
    for row, exchange in pairs:
        if not row and any(exchange.source == address and -1 < at - exchange.at < ROUND_SECONDS for address, at in kills):
            continue
        # A listener that dies between its SYN-ACK and the final ACK resets the connection.
        if row and exchange and row["refused"] and exchange.returned and any(
                exchange.target == address and abs(at - exchange.at) < 1 for address, at in kills):
            continue
        if not (row and exchange and (is_train_right if row["kind"] == "udp" else is_handshake_right)(row, exchange)):
            wrong.append((row, exchange))
        elif row["kind"] == "udp":
            forward, reverse = lost(exchange)
            totals.update(sent=row["sent"], wire_forward=forward, wire_reverse=reverse, overdue=exchange.overdue.bit_count(),
                          forward=row["lost_forward"], reverse=row["lost_reverse"], unknown=row["lost_unknown"])
        else:
            totals.update(syn=row["lost_forward"], syn_ack=row["lost_reverse"], failed=1 - row["received"])
    return totals, wrong
