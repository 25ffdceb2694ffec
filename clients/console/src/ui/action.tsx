// Each change goes through one dialog: it confirms, asks for a reason, and shows the equal command.
//
// The audit log records the reason. The command is what does the same in a shell, for scripts.
import { useMutation } from "@tanstack/react-query";
import { Check, Lock } from "lucide-react";
import { useLayoutEffect, useRef, useState, type ReactNode } from "react";
import { createPortal } from "react-dom";
import { call, queries, useMay, type Method, type Request, type Response } from "../api.ts";
import { Button, Command, Empty, Failure, Field, Notice, valuesOf } from "./blocks.tsx";
import { callCommand, sh } from "./format.ts";

const TOAST_MS = 6_000;
const REASON_LENGTH_MAX = 200;
/**
 * The reads that an action does not repeat. Decided reports would leave the queue under the person's hands.
 * "name" is the key of the names of groups, each of which costs an audit record.
 */
const KEPT: unknown[] = ["Moderation.ListReports", "name"];

/** The values of the dialog's named inputs, and `reason`. */
type Form = Record<string, string | undefined>;
type FromForm<T> = T | ((form: Form) => T);
const read = <T,>(value: FromForm<T>, form: Form) => (value instanceof Function ? value(form) : value);

export interface ActionProps<M extends Method> {
  method: M;
  request: FromForm<Request<M>>;
  /** The verb on the buttons, such as "Ban". */
  label: string;
  /** The heading of the dialog, such as "Ban bob". */
  title: string;
  /** The equal `carillon` command, if it is not `carillon call`. The dialog adds `--reason`. */
  command?: FromForm<string>;
  /** Set if the operator would undo the change. The dialog then shows this command, and makes no call. */
  kubectl?: FromForm<string | undefined>;
  /** Shows the buttons in red, and requires a reason. */
  danger?: boolean;
  /** The key that the page has for the button. */
  shortcut?: string;
  /** Replaces the single call. If it throws, the dialog stays and shows the error. */
  run?: (request: Request<M>, reason?: string) => Promise<Response<M>>;
  /** Runs after the call has succeeded. A text that it returns replaces "TITLE: done". */
  onDone?: (response: Response<M>) => string | void;
  /** What will happen, and further inputs with a `name`. */
  children?: FromForm<ReactNode>;
}

/** A button that opens an `ActionDialog`. It is absent if the session may not call the method. */
export function Action<M extends Method>(props: ActionProps<M>) {
  // The dialog keeps the target and the choices that the person saw, also if the page changes behind it.
  const [opened, setOpened] = useState<ActionProps<M>>();
  if (!useMay()(props.method)) return null;
  // The page may learn only later that the Kubernetes operator manages the target. So this one prop stays
  // current, while the same title shows that the target is the same.
  const kubectl = opened?.title === props.title ? props.kubectl : opened?.kubectl;
  return (
    <>
      <Button
        data-danger={props.danger}
        aria-haspopup="dialog"
        aria-keyshortcuts={props.shortcut}
        onClick={() => setOpened(props)}
      >
        {props.label}
      </Button>
      {opened && <ActionDialog {...opened} kubectl={kubectl} onClose={() => setOpened(undefined)} />}
    </>
  );
}

/** Confirms a call and makes it. Afterwards the reads of the page repeat. */
export function ActionDialog<M extends Method>(props: ActionProps<M> & { onClose: () => void }) {
  // The inputs own their values. `form` is a copy, from which the shown command and `children` derive.
  const element = useRef<HTMLFormElement>(null);
  const [form, setForm] = useState<Form>({});
  const run = props.run ?? ((request, reason) => call(props.method, request, { reason }));

  const change = useMutation({
    mutationFn: (form: Form) => run(read(props.request, form), form.reason),
    onSuccess(response) {
      props.onClose();
      toast(props.onDone?.(response) || `${props.title}: done`);
    },
    // After an error too: it may mean that the page is out of date.
    onSettled: () =>
      void queries.invalidateQueries({ predicate: ({ queryKey }) => !KEPT.includes(queryKey[0]) }),
  });

  // The dialog starts with the default values of its inputs.
  useLayoutEffect(() => setForm(element.current ? valuesOf(element.current) : {}), []);
  const kubectl = read(props.kubectl, form);
  const command =
    // `method` is `Service.Name`, and `carillon call` takes only the name.
    read(props.command, form) ?? callCommand(props.method.split(".")[1]!, read(props.request, form));

  return (
    <Modal title={props.title} onClose={props.onClose}>
      <form
        ref={element}
        className="stack"
        onChange={event => setForm(valuesOf(event.currentTarget))}
        onSubmit={event => {
          event.preventDefault();
          if (!kubectl && !change.isPending) change.mutate(valuesOf(event.currentTarget));
        }}
      >
        <h2>{props.title}</h2>
        {read(props.children, form)}
        {kubectl ? (
          <>
            <Notice>
              The Kubernetes operator would undo this change. Make it with this command instead.
            </Notice>
            <Command>{kubectl}</Command>
          </>
        ) : (
          <>
            <ReasonField required={props.danger} />
            <Command>{command + (form.reason ? sh` --reason ${form.reason}` : "")}</Command>
          </>
        )}
        {change.error && <Failure error={change.error} />}
        <div className="row end">
          <Button onClick={props.onClose}>{kubectl ? "Close" : "Cancel"}</Button>
          {!kubectl && (
            <Button type="submit" kind={props.danger ? "danger" : "primary"} aria-disabled={change.isPending}>
              {props.label}
            </Button>
          )}
        </div>
      </form>
    </Modal>
  );
}

function Modal({ title, onClose, children }: { title: string; onClose: () => void; children: ReactNode }) {
  const element = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const dialog = element.current!;
    dialog.showModal();
    dialog.querySelector<HTMLElement>("[name=reason]")?.focus();
    // Unlike its removal, this returns the focus to the button.
    return () => dialog.close();
  }, []);
  // In its button's place, it would inherit the styles of a table's cell.
  return createPortal(
    <dialog ref={element} aria-label={title} closedby="any" onCancel={onClose} onClose={onClose}>
      {children}
    </dialog>,
    document.body,
  );
}

function ReasonField(props: { required?: boolean }) {
  return (
    <Field
      name="reason"
      label={props.required ? "Reason" : "Reason (optional)"}
      hint="The audit log records it with your name."
      pattern=".*\S.*"
      maxLength={REASON_LENGTH_MAX}
      {...props}
    />
  );
}

/** Keeps content closed until the person gives a reason. Pass the reason to the calls that read content. */
export function WithReason({ title, children }: { title: string; children: (reason: string) => ReactNode }) {
  const [reason, setReason] = useState("");
  if (reason) return children(reason);
  return (
    <Empty icon={Lock} title={title}>
      <form className="stack" action={form => setReason(String(form.get("reason")))}>
        <ReasonField required />
        <Button type="submit" kind="primary">
          Show the content
        </Button>
      </form>
    </Empty>
  );
}

/** Says briefly that something has succeeded. `<Toasts>` sets this function. */
export let toast: (text: string) => void = () => {};

export function Toasts() {
  // An object, so that the same text again restarts the timer.
  const [shown, setShown] = useState<{ text: string }>();
  useLayoutEffect(() => {
    toast = text => setShown({ text });
    const timer = setTimeout(setShown, TOAST_MS, undefined);
    return () => clearTimeout(timer);
  }, [shown]);
  return (
    <div role="status">
      {shown && (
        <div className="toast">
          <Check />
          {shown.text}
        </div>
      )}
    </div>
  );
}
