import { useMemo } from "react";
import { useEnvironment } from "../components/context.tsx";
import { team } from "../components/texts/en/team.ts";

/** The provider's texts. `ENGLISH` lacks those of the team chat, so that a messenger does not load them. */
export function useTeamTexts() {
  const { texts } = useEnvironment();
  return useMemo(() => ({ ...team, ...texts }), [texts]);
}
