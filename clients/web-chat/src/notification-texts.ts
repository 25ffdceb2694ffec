// The languages of notifications. A service worker cannot read `localStorage`, so a cache has the language.
import type { NotificationTexts } from "@carillon/client/push/worker";

const kinds = (names: Record<string, string>, other: string) => (kind: string) => names[kind] ?? other;

const TEXTS: Record<string, NotificationTexts> = {
  zh: {
    newMessage: "新消息",
    attachment: kinds({ image: "图片", file: "文件", audio: "语音", video: "视频" }, "附件"),
    inGroup: (sender, text) => `${sender}：${text}`,
    mention: (sender, text) => `${sender} 提到了你：${text}`,
    reply: (sender, text) => `${sender} 回复：${text}`,
    followRequest: "请求关注你",
    contactRequest: "请求添加你为联系人",
    invitation: sender => `${sender} 邀请你加入`,
    joinRequest: sender => `${sender} 申请加入`,
    support: customer => `${customer} 正在等待客服`,
  },
  ar: {
    newMessage: "رسالة جديدة",
    attachment: kinds({ image: "صورة", file: "ملف", audio: "مقطع صوتي", video: "فيديو" }, "مرفق"),
    inGroup: (sender, text) => `${sender}: ${text}`,
    mention: (sender, text) => `أشار إليك ${sender}: ${text}`,
    reply: (sender, text) => `رد من ${sender}: ${text}`,
    followRequest: "يريد متابعتك",
    contactRequest: "يريد إضافتك إلى جهات اتصاله",
    invitation: sender => `دعوة من ${sender}`,
    joinRequest: sender => `طلب انضمام من ${sender}`,
    support: customer => `${customer} بانتظار موظف دعم`,
  },
};
const KEY = "carillon-language";

/** The page calls this. Without a cache, notifications are English. */
export const storeLanguage = async (code: string) => (await caches.open(KEY)).put(KEY, new Response(code));

/** The service worker calls this for each notification. */
export async function notificationTexts() {
  const stored = await caches.match(KEY, { cacheName: KEY }).catch(() => undefined);
  return TEXTS[(await stored?.text()) ?? ""] ?? {};
}
