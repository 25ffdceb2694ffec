import { conversation } from "./texts/en/conversation.ts";
import { errors } from "./texts/en/errors.ts";
import { screens } from "./texts/en/screens.ts";
import type { SocialTexts } from "./texts/en/social.ts";
import type { TeamTexts } from "./texts/en/team.ts";
import { describeErrors } from "./texts/errors.ts";

/** The default texts of the components. `ChatProvider` takes replacements, or another language. */
export const ENGLISH = {
  /** The language of dates, sizes and lists. Unset: the browser's. */
  locale: undefined as string | undefined,
  /** The direction of the components. Unset: that of the page. */
  dir: undefined as "ltr" | "rtl" | undefined,
  ...conversation,
  ...screens,
  /** Explains any error to a user. The error's `message` is for developers and operators. */
  error: describeErrors(errors),
};

/** The texts of feeds and of the team chat are optional, and English by default. */
export type Texts = typeof ENGLISH & Partial<SocialTexts & TeamTexts>;
