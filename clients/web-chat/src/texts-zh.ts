import { CHINESE } from "@carillon/client/react/zh";
import type { texts as english } from "./texts-en.ts";

export const texts: typeof english = {
  ...CHINESE,
  chats: "聊天",
  conversation: "会话",
  chooseConversation: "选择一个会话，或开始新的聊天。",
  archive: "已归档",
  search: "搜索",
  menu: "菜单",
  back: "返回",
  connected: "已连接",
  connectedTo: host => `已连接到 ${host}`,
  connecting: "正在连接…",
  isOffline: "已离线，消息将稍后发送。",
  language: "语言",
  theme: "主题",
  automatic: "自动",
  light: "浅色",
  dark: "深色",
  notifyMe: "在此浏览器中通知我",
  notificationsBlocked: "浏览器设置已阻止通知。",
  switchUser: "切换用户",
  signOut: "退出登录并清除此浏览器中的消息",
  demoHint: "这是演示环境，任何用户 ID 都无需密码。",
  yourUserId: "你的用户 ID",
  openChat: "进入聊天",
};
