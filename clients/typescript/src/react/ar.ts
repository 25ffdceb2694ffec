import type { Texts } from "./components/texts.ts";
import { conversation } from "./components/texts/ar/conversation.ts";
import { errors } from "./components/texts/ar/errors.ts";
import { screens } from "./components/texts/ar/screens.ts";
import { social } from "./components/texts/ar/social.ts";
import { team } from "./components/texts/ar/team.ts";
import { describeErrors } from "./components/texts/errors.ts";

/** The texts of the components in Arabic, for `ChatProvider`. */
export const ARABIC: Texts = {
  locale: "ar",
  dir: "rtl",
  ...conversation,
  ...screens,
  ...social,
  ...team,
  error: describeErrors(errors, "ar"),
};
