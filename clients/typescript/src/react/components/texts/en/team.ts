/** The texts of the team chat. */
export const team = {
  channels: "Channels",
  directMessages: "Direct messages",
  mentions: "Mentions",
  people: "People",
  privateChannel: "Private channel",
  browseChannels: "Browse channels",
  newChannel: "Create a channel",
  newDirectMessage: "Write a direct message",
  channelName: "Name of the channel",
  channelNameTaken: "A channel with this name exists.",
  makePrivate: "Private: only invited people can join",
  findChannels: "Find a channel",
  joinedChannel: "Joined",
  noThreads: "Threads appear here when you reply to a message, or get a reply.",
  noMentions: "You have no unread mentions.",
  chooseChannel: "Choose a channel or a person.",
  searchAll: "Search",
  searchHint: "Search messages, people and channels. Narrow the search with from: and in:",
  peopleAndChannels: "People and channels",
  switchTo: "Go to…",
  switchHint: "Name of a channel or a person",
  nextUnread: "Next unread",
  toSidebar: "Back to the channels",
};

export type TeamTexts = typeof team;
