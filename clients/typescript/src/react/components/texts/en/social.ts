/** The texts of feeds and posts. */
export const social = {
  feed: "Feed",
  noPosts: "No posts yet. Write one, or follow other users.",
  feedNotLoaded: "The posts load when the connection is back.",
  olderPosts: "Show older posts",
  newestPosts: "Show the newest posts",
  newPost: "What is new?",
  publish: "Post",
  like: "Like",
  repost: "Repost",
  repostedBy: (name: string) => `${name} reposted`,
  followUser: "Follow",
  unfollowUser: "Unfollow",
  withdrawFollowRequest: "Cancel request",
  followRequests: "Requests to follow you",
  approveFollower: "Approve",
  rejectFollower: "Reject",
};

export type SocialTexts = typeof social;
