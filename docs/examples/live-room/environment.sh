# shellcheck shell=bash
# By default a node accepts 500 messages a second for one conversation, which the crowd alone would use up.
export CARILLON_NODE__CLIENTS__CONVERSATION_SENDS_PER_S=1000
