import type { SocialTexts } from "../en/social.ts";

export const social: SocialTexts = {
  feed: "آخر المنشورات",
  noPosts: "لا توجد منشورات بعد. اكتب منشورًا أو تابع مستخدمين آخرين.",
  feedNotLoaded: "تُحمَّل المنشورات عند عودة الاتصال.",
  olderPosts: "عرض المنشورات الأقدم",
  newestPosts: "عرض أحدث المنشورات",
  newPost: "ما الجديد؟",
  publish: "نشر",
  like: "إعجاب",
  repost: "إعادة النشر",
  repostedBy: name => `أعاد ${name} النشر`,
  followUser: "متابعة",
  unfollowUser: "إلغاء المتابعة",
  withdrawFollowRequest: "إلغاء الطلب",
  followRequests: "طلبات المتابعة",
  approveFollower: "قبول",
  rejectFollower: "رفض",
};
