"""A data centre in network namespaces: the network, the wire that records every probe, the faults, and the audit."""
