# Phrases that make a reader guess. Name the subject, and say what happens.
extends: substitution
message: "use '%s' instead of '%s'"
level: error
ignorecase: true
swap:
  (?:some|no|every)body|who(?:m)?ever: the subject (a user, the caller, all members)
  giv(?:e|es|ing|en) up|gave up: marked lost (a node), cancelled (a move) or timed out (a call)
  anew: recreate (an object), rebuild (a replica) or replace (a node)
  for ever|forever: permanently, or without limit
  any ?more(?! than): no longer
  by (?:itself|themselves): automatically
  tried again: retried
  on (?:its|their) way: in flight
  so many: the number
  look(?:s|ed)? after: manage (users), moderate (a group) or handle (a customer)
  forget(?:s|ting)?(?! to)|forgot(?! to)|forgotten: remove, erase, evict or cancel
  (?:has|have|had|makes?|made) (?:no )?room for: free space
  how it is|as it should be: status, or healthy
  (?:is|are) to be: must be, or will be
  (?:is|are) over(?! \d): expired, completed or closed
