// The rules of a group, for its owner and admins.
import type { contract } from "@carillon/client";
import { ErrorLine } from "./errors.tsx";
import { Switch, useAction } from "./forms.tsx";

const UNIT_SECONDS = { day: 86_400, hour: 3_600, minute: 60, second: 1 };
const SLOW_MODE_SECONDS = [0, 10, 30, 60, 300, 3_600, 21_600];
export const BAN_SECONDS = [1, 7, 30, 365].map(days => days * UNIT_SECONDS.day);

function describe(seconds: number) {
  const [unit, length] = Object.entries(UNIT_SECONDS).find(([, length]) => seconds % length === 0)!;
  return seconds ? (seconds / length).toLocaleString("en", { style: "unit", unit }) : "Off";
}

/** A choice among times in seconds. */
export function Duration(props: { label: string; values: number[]; now: number; onPick(s: number): void }) {
  return (
    <label className="setting">
      {props.label}
      <select value={props.now} onChange={event => props.onPick(Number(event.target.value))}>
        {[...new Set([...props.values, props.now])].map(seconds => (
          <option key={seconds} value={seconds}>
            {describe(seconds)}
          </option>
        ))}
      </select>
    </label>
  );
}

const permission = (isReserved: boolean): contract.GroupPermission =>
  isReserved ? "GROUP_PERMISSION_ADMINS" : "GROUP_PERMISSION_EVERYONE";

interface RulesProps {
  group: contract.Conversation;
  update(update: contract.ConversationUpdate): Promise<unknown>;
}

export function Rules({ group, update }: RulesProps) {
  const { run, error } = useAction();
  const onlyAdmins = (label: string, rule: "mention_all_permission" | "list_members_permission") => (
    <Switch
      label={label}
      on={group[rule] === "GROUP_PERMISSION_ADMINS"}
      onChange={on => run(() => update({ [rule]: permission(on) }))}
    />
  );
  return (
    <div>
      <Duration
        label="Slow mode"
        values={SLOW_MODE_SECONDS}
        now={group.slow_mode_s ?? 0}
        onPick={slow_mode_s => run(() => update({ slow_mode_s }))}
      />
      {onlyAdmins("Only admins mention everyone", "mention_all_permission")}
      {onlyAdmins("Only admins see the members", "list_members_permission")}
      <ErrorLine error={error} />
    </div>
  );
}
