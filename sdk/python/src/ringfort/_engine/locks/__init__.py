"""A lock is a key with a time to live, whose value begins with the random id of its holder.

Invariants:

- The holder gives up first. Its deadline counts from before the latest confirmed put was sent,
  and ends a tenth of the time to live early.
- Lost is lost. No renewal revives a lock whose deadline has passed.
- Each acquiring put has a new id, so a key with that id has had no other holder since.
- Each renewal and release requires a version at which the key had the holder's id.
- The delete after a cancelled acquisition requires the holder's value.
"""
