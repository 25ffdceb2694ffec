import type { Texts } from "./components/texts.ts";
import { conversation } from "./components/texts/zh/conversation.ts";
import { errors } from "./components/texts/zh/errors.ts";
import { screens } from "./components/texts/zh/screens.ts";
import { social } from "./components/texts/zh/social.ts";
import { team } from "./components/texts/zh/team.ts";
import { describeErrors } from "./components/texts/errors.ts";

/** The texts of the components in Simplified Chinese, for `ChatProvider`. */
export const CHINESE: Texts = {
  locale: "zh-Hans",
  dir: "ltr",
  ...conversation,
  ...screens,
  ...social,
  ...team,
  error: describeErrors(errors, "zh-Hans"),
};
