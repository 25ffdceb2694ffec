// The controls of dialogs. Each one that calls the cluster shows its own error.
//
// An app may reserve some calls for its backend, and is then called closed. `useAllows` tells whether users
// may make them, so that no control is shown that would always fail.
import { useId, useState, type ComponentProps, type ReactNode } from "react";
import { uploadPicture, type Reservable } from "../../../messenger/index.ts";
import { useAllows, useStatus } from "../../index.ts";
import { Dialog } from "../ariakit.tsx";
import { Avatar } from "../avatar.tsx";
import { useChat, useEnvironment } from "../context.tsx";
import { Icon } from "../icons.tsx";
import type { Failure } from "../texts/errors.ts";

/** At three bytes a character, a name still fits in the contract's 256 bytes. */
export const NAME_LENGTH_MAX = 85;
/** The contract's limit for a search by name. */
export const QUERY_LENGTH_MAX = 100;

type Action = () => Promise<unknown>;

export function ErrorLine({ error }: { error: Failure | undefined }) {
  const { texts } = useEnvironment();
  return (
    error && (
      <p className="carillon-problem" role="alert">
        {texts.error(error)}
      </p>
    )
  );
}

interface Question {
  /** The title, and the label of the button that confirms. */
  label: string;
  text: string;
  /** Gets the fields of `children`. */
  action: (fields: FormData) => Promise<unknown>;
  children?: ReactNode;
}

/** Runs calls, at once or after a question. Render `feedback`: it has the error and the question. */
export function useAction() {
  const [{ busy, error }, setState] = useState<{ busy?: true; error?: Error }>({});
  const [question, ask] = useState<Question>();

  async function run(action: Action) {
    setState({ busy: true });
    try {
      await action();
      setState({});
    } catch (error) {
      setState({ error: error as Error });
    }
  }

  const close = () => ask(undefined);

  const feedback = (
    <>
      <ErrorLine error={error} />
      {question && (
        <Dialog title={question.label} onClose={close} className="carillon-question">
          <Form
            submit={question.label}
            danger
            onCancel={close}
            onSubmit={fields => question.action(fields).then(close)}
          >
            <p>{question.text}</p>
            {question.children}
          </Form>
        </Dialog>
      )}
    </>
  );

  return { run, ask, busy, error, feedback };
}

/** A control is left out if a closed app reserves one of its `needs`. */
type Needs = { needs?: Reservable[] };
type ButtonProps = Needs & ComponentProps<"button"> & { kind?: "primary" | "danger"; busy?: boolean };

/** A busy button keeps the focus, which a disabled one would lose. */
export function Button({ kind, busy, onClick, needs = [], ...button }: ButtonProps) {
  const allows = useAllows(useChat());
  if (!allows(...needs)) return null;
  return (
    <button
      type="button"
      className="carillon-button"
      data-kind={kind}
      aria-disabled={busy}
      onClick={busy ? undefined : onClick}
      {...button}
    />
  );
}

/** A button that fills a line of a dialog, with an icon and a label. */
export function Command(props: Needs & { path: string; label: string; danger?: boolean; onClick(): void }) {
  const allows = useAllows(useChat());
  if (!allows(...(props.needs ?? []))) return null;
  return (
    <button type="button" className="carillon-command" data-danger={props.danger} onClick={props.onClick}>
      <Icon path={props.path} />
      {props.label}
    </button>
  );
}

interface FormProps {
  /** The label of the button. */
  submit: string;
  onSubmit(fields: FormData): Promise<unknown>;
  onCancel?(): void;
  danger?: boolean;
  disabled?: boolean;
  /** Shown after a success, until the next input. */
  done?: string;
  children: ReactNode;
}

export function Form({ submit, onSubmit, onCancel, danger, disabled, done, children }: FormProps) {
  const { texts } = useEnvironment();
  const { run, busy, feedback } = useAction();
  const [isDone, setDone] = useState(false);
  return (
    <form
      className="carillon-stack"
      onInput={() => setDone(false)}
      onSubmit={event => {
        event.preventDefault();
        // React passes the events of a nested dialog on to the forms around it.
        event.stopPropagation();
        const fields = new FormData(event.currentTarget);
        if (!busy) run(() => onSubmit(fields).then(() => setDone(true)));
      }}
    >
      {children}
      {feedback}
      <div className="carillon-buttons">
        {done && <small role="status">{isDone && done}</small>}
        {onCancel && <Button onClick={onCancel}>{texts.cancel}</Button>}
        <Button type="submit" kind={danger ? "danger" : "primary"} busy={busy} disabled={disabled}>
          {submit}
        </Button>
      </div>
    </form>
  );
}

export const textOf = (fields: FormData, name: string) => String(fields.get(name) ?? "").trim();

export function Field({ label, ...input }: { label: string } & ComponentProps<"input">) {
  return (
    <label className="carillon-field">
      {label}
      <input dir="auto" autoComplete="off" {...input} />
    </label>
  );
}

export function SearchField(props: {
  label: string;
  value: string;
  onChange(value: string): void;
  onEnter?(): void;
}) {
  return (
    <input
      className="carillon-search-field"
      type="search"
      autoComplete="off"
      autoCapitalize="off"
      data-autofocus
      maxLength={QUERY_LENGTH_MAX}
      placeholder={props.label}
      aria-label={props.label}
      value={props.value}
      onChange={event => props.onChange(event.target.value)}
      // Enter must not submit the form around a list.
      onKeyDown={event => {
        if (event.key !== "Enter" || event.nativeEvent.isComposing) return;
        event.preventDefault();
        props.onEnter?.();
      }}
    />
  );
}

interface SettingProps<Value> {
  label: string;
  value: Value;
  save(value: Value): Promise<unknown>;
}

/** Shows the user's choice from the click until the stored value follows, or the call fails. */
function useSetting<Value>({ value, save }: SettingProps<Value>) {
  const { run, error, feedback } = useAction();
  // The wish is the choice that is being saved (`to`), with the stored value at the time of the click
  // (`from`).
  const [wish, setWish] = useState<{ from: Value; to: Value }>();
  // Any change of the stored value ends the wish, also one by another user.
  if (wish && (error || wish.from !== value)) setWish(undefined);
  function choose(to: Value) {
    run(() => save(to));
    setWish({ from: value, to });
  }
  return [wish ? wish.to : value, choose, feedback] as const;
}

export function Switch(props: SettingProps<boolean>) {
  const [on, choose, feedback] = useSetting(props);
  return (
    <>
      <label className="carillon-setting">
        {props.label}
        <input type="checkbox" role="switch" checked={on} onChange={() => choose(!on)} />
      </label>
      {feedback}
    </>
  );
}

/** A choice among values, each with its label. */
export function Choice<Value extends string>(props: SettingProps<Value> & { options: [Value, string][] }) {
  const [value, choose, feedback] = useSetting(props);
  return (
    <>
      <label className="carillon-setting">
        {props.label}
        <select value={value} onChange={event => choose(event.target.value as Value)}>
          {props.options.map(([value, label]) => (
            <option key={value} value={value}>
              {label}
            </option>
          ))}
        </select>
      </label>
      {feedback}
    </>
  );
}

/** Shows the picture of a user or group, and uploads a new one if the cluster stores files. */
export function PictureField(props: { name: string; picture?: string; save(url: string): Promise<unknown> }) {
  const { chat, texts } = useEnvironment();
  const allows = useAllows(chat);
  const { run, busy, feedback } = useAction();
  if (!useStatus(chat).features.includes("media") || !allows("CreateUpload")) return null;
  return (
    <>
      <label className="carillon-picture-field">
        <Avatar name={props.name} picture={props.picture} />
        {busy ? texts.preparing : texts.changePicture}
        <input
          className="carillon-hidden"
          type="file"
          accept="image/*"
          onChange={({ target }) => {
            const file = target.files?.[0];
            if (file) run(async () => props.save(await uploadPicture(chat, file)));
            // Without this, choosing the same file again would cause no event.
            target.value = "";
          }}
        />
      </label>
      {feedback}
    </>
  );
}

export function Section({ title, children }: { title: string; children: ReactNode }) {
  const id = useId();
  return (
    <div className="carillon-section" role="group" aria-labelledby={id}>
      <p id={id} className="carillon-section-title">
        {title}
      </p>
      {children}
    </div>
  );
}

/** What a dialog shows in place of its form when it is done. */
export function Outcome({ text, onClose }: { text: string; onClose(): void }) {
  const { texts } = useEnvironment();
  return (
    <>
      <p role="alert">{text}</p>
      <div className="carillon-buttons">
        <Button kind="primary" autoFocus onClick={() => onClose()}>
          {texts.close}
        </Button>
      </div>
    </>
  );
}
