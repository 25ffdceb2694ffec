// The parts of dialogs.
import { Avatar, IconButton, useChat } from "@carillon/client/react/components";
import { useId, useLayoutEffect, useRef, useState, type ComponentProps, type ReactNode } from "react";
import { ErrorLine } from "./errors.tsx";
import { ICONS } from "./icons.ts";

export function Dialog({
  title,
  onClose,
  children,
}: {
  title: string;
  onClose(): void;
  children: ReactNode;
}) {
  const dialog = useRef<HTMLDialogElement>(null);
  const titleId = useId();
  useLayoutEffect(() => {
    dialog.current?.showModal();
    dialog.current?.querySelector<HTMLElement>("[data-autofocus]")?.focus();
  }, []);
  return (
    <dialog ref={dialog} aria-labelledby={titleId} onClose={onClose}>
      <div className="dialog-title">
        <h2 id={titleId} className="carillon-ellipsis">
          {title}
        </h2>
        <IconButton path={ICONS.close} label="Close" onClick={() => dialog.current?.close()} />
      </div>
      {children}
    </dialog>
  );
}

/** Runs calls of a dialog, and keeps their error. */
export function useAction() {
  const [{ busy, error }, setState] = useState<{ busy?: true; error?: Error }>({});
  function run(action: () => Promise<unknown>) {
    setState({ busy: true });
    action().then(
      () => setState({}),
      error => setState({ error }),
    );
  }
  return { run, busy, error };
}

interface FormProps {
  /** The label of the button. */
  submit: string;
  /** Gets a function that returns a field's text. */
  onSubmit(field: (name: string) => string, form: HTMLFormElement): Promise<unknown>;
  className?: string;
  children: ReactNode;
}

export function Form({ submit, onSubmit, className, children }: FormProps) {
  const { run, busy, error } = useAction();
  return (
    <form
      className={className}
      onSubmit={event => {
        event.preventDefault();
        const form = event.currentTarget;
        const data = new FormData(form);
        if (!busy) run(() => onSubmit(name => String(data.get(name) ?? "").trim(), form));
      }}
    >
      {children}
      <button className="primary" aria-disabled={busy}>
        {submit}
      </button>
      <ErrorLine error={error} />
    </form>
  );
}

export function Field({ label, ...input }: { label: string } & ComponentProps<"input">) {
  return (
    <label className="field">
      {label}
      <input dir="auto" autoComplete="off" autoCapitalize="off" {...input} />
    </label>
  );
}

export function Switch({
  label,
  on,
  onChange,
}: {
  label: string;
  on: boolean | undefined;
  onChange(on: boolean): void;
}) {
  return (
    <label className="setting">
      {label}
      <input type="checkbox" checked={on ?? false} onChange={event => onChange(event.target.checked)} />
    </label>
  );
}

/** Shows the picture of a user or group, and uploads a new one. */
export function PictureField(props: {
  name: string;
  picture?: string;
  save(address: string): Promise<unknown>;
}) {
  const chat = useChat();
  const { run, busy, error } = useAction();
  return (
    <>
      <label className="picture-field">
        <Avatar name={props.name} picture={props.picture} />
        {busy ? "Uploading…" : "Change the picture"}
        <input
          className="carillon-hidden"
          type="file"
          accept="image/*"
          onChange={event => {
            const file = event.target.files?.[0];
            if (file) run(async () => props.save((await chat.upload(file)).url!));
          }}
        />
      </label>
      <ErrorLine error={error} />
    </>
  );
}

/** Splits "bob, carol" into user ids. */
export const userIds = (text: string) => text.split(/[\s,]+/).filter(Boolean);
