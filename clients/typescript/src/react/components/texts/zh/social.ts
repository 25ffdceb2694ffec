import type { SocialTexts } from "../en/social.ts";

export const social: SocialTexts = {
  feed: "动态",
  noPosts: "还没有帖子。发一条，或关注其他用户。",
  feedNotLoaded: "连接恢复后将加载帖子。",
  olderPosts: "显示更早的帖子",
  newestPosts: "显示最新的帖子",
  newPost: "有什么新鲜事？",
  publish: "发布",
  like: "赞",
  repost: "转发",
  repostedBy: name => `${name} 转发了`,
  followUser: "关注",
  unfollowUser: "取消关注",
  withdrawFollowRequest: "撤回请求",
  followRequests: "关注请求",
  approveFollower: "批准",
  rejectFollower: "拒绝",
};
