# One word for each thing: old words, and the terms that replaced them. docs/reference/glossary.md explains the terms.
extends: substitution
message: "use '%s' instead of '%s'"
level: error
ignorecase: true
swap:
  standings?: the node's state
  steer(?:s|ed|ing)?: controller
  kick(?:s|ed|ing)?: disconnect (a client) or remove (a member)
  (?:refused|forgotten) events?: dead letter
  hindrances?|unrest: blocker
  server keys?: API key
  product's servers?|servers? of (?:your|the) product|(?:your|their) servers?: application backend
  (?<!certificate )authorit(?:y|ies): CA
  (?:the|a|its|their) lead: leadership
  thaw(?:s|ed|ing)?: roll back (a merge)
  freez(?:e|es|ing)|frozen|froze: prepare (a merge) or pause (a process)
  upto: through
  in passing: ephemeral
  any moment: any point in time
  refus(?:e|es|ed|al|als|ing)(?! (?:\w+ )?connections?| events?)(?<!connections? (?:is |was |were )?refused): reject
  drain(?:s|ed|ing)? (?:it )?for removal: decommission
  silent (?:node|shard|peer|replica)s?|(?:node|shard|peer|replica)s? (?:is|are) silent: unreachable
  disks? (?:is|are) short|short disks?: disk pressure
