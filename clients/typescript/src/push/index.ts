// Notifications in pages and in React Native. A service worker imports ./worker.ts instead.
export { decryptNotification, type KeyStorage } from "./keys.ts";
export { nativePush, type NativePush, type NativePushOptions, type NativeTarget } from "./native.ts";
export { signOut } from "./sign-out.ts";
export { describeNotification, ENGLISH, type NotificationTexts } from "./texts.ts";
export { webPush, type WebPush, type WebPushOptions, type WebPushSnapshot } from "./web.ts";
