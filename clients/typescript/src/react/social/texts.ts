import { useMemo } from "react";
import { useEnvironment } from "../components/context.tsx";
import { social } from "../components/texts/en/social.ts";

/** The provider's texts. `ENGLISH` lacks those of feeds, so that a messenger does not load them. */
export function useSocialTexts() {
  const { texts } = useEnvironment();
  return useMemo(() => ({ ...social, ...texts }), [texts]);
}
