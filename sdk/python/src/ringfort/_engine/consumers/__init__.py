"""The background work of `consume`. The runtimes run the handlers, in tasks or in threads.

    claimed --> running --> the handler returns --> acknowledged
       |           |------> the handler fails ----> released after the backoff
       |           '------> timeout, lost lease --> cancelled; ends as above when the handler ends
       '--> the consumer stops -------------------> released at once

A lease is extended from the claim until the handler ends or is cancelled. A cluster that cannot
extend and release gets only claims and acknowledgements, and its jobs have no timeout.
"""
