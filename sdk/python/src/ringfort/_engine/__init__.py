"""What both clients do in the background, by the rules of sdk/design.md.

An engine lives in one event loop, so its state needs no mutex.

    Engine -> Queue -> BatchJob --+
       |                          +-> Attempts -> Transport
       +------------> RequestJob -+

A caller waits for a `Call`. A `Job` is a request with the calls that wait for it. It runs in a
task of its own, so a caller that is cancelled takes only its own call away.
"""
