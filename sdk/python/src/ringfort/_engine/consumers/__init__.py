"""The background work of `consume`. The runtimes run the handlers, in tasks or in threads.

    claimed --> running --> the handler returns --> acknowledged
       |           |------> the handler fails ----> released with its error
       |           |------> timeout, lost lease --> cancelled; ends as above, or becomes stuck
       |           '------> interruption ---------> cancelled; a failure is released as unstarted
       '--> the consumer stops -------------------> released as unstarted

A job is *settled* when the server has answered its acknowledgement or release. Until then, the job
keeps one of the consumer's places. All requests run in background tasks, so that an interrupted
caller loses no answer.

A lease is extended from the claim until the handler ends or times out.
"""
