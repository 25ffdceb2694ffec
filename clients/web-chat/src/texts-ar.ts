import { ARABIC } from "@carillon/client/react/ar";
import type { texts as english } from "./texts-en.ts";

export const texts: typeof english = {
  ...ARABIC,
  chats: "الدردشات",
  conversation: "المحادثة",
  chooseConversation: "اختر محادثة أو ابدأ محادثة جديدة.",
  archive: "الأرشيف",
  search: "بحث",
  menu: "القائمة",
  back: "رجوع",
  connected: "متصل",
  connectedTo: host => `متصل بـ ${host}`,
  connecting: "جارٍ الاتصال…",
  isOffline: "غير متصل. ستُرسل الرسائل لاحقًا.",
  language: "اللغة",
  theme: "المظهر",
  automatic: "تلقائي",
  light: "فاتح",
  dark: "داكن",
  notifyMe: "إشعاري في هذا المتصفح",
  notificationsBlocked: "إعدادات المتصفح تمنع الإشعارات.",
  switchUser: "تبديل المستخدم",
  signOut: "تسجيل الخروج ومسح رسائل هذا المتصفح",
  demoHint: "هذه نسخة تجريبية، فأي معرّف مستخدم يعمل دون كلمة مرور.",
  yourUserId: "معرّف المستخدم الخاص بك",
  openChat: "فتح الدردشة",
};
