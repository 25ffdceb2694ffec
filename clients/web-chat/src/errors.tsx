// The three ways in which the page shows an error: a toast, a line in a form, and in place of a failed part.
import { IconButton } from "@carillon/client/react/components";
import { Component, useEffect, useState, type ReactNode } from "react";
import { ICONS } from "./icons.ts";
import { useTexts } from "./language.ts";

const listeners = new Set<(error: Error) => void>();

/** Shows an error that belongs to no form, such as a reaction that the cluster has rejected. */
export function reportError(error: Error) {
  console.error(error);
  listeners.forEach(listener => listener(error));
}

/** Shows the last reported error. It is a popover, so that it lies above an open modal dialog. */
export function ErrorToast() {
  const texts = useTexts();
  const [error, setError] = useState<Error>();
  useEffect(() => {
    listeners.add(setError);
    return () => void listeners.delete(setError);
  }, []);
  if (!error) return null;
  return (
    <div
      className="carillon carillon-toast"
      role="alert"
      popover="manual"
      ref={toast => toast?.showPopover()}
    >
      {texts.error(error)}
      <IconButton path={ICONS.close} label={texts.close} onClick={() => setError(undefined)} />
    </div>
  );
}

/**
 * Shows the error of its children, such as an invalid id in the address. Else React empties the page.
 * It never clears the error, so give it a `key` that changes with the address.
 */
export class ErrorBoundary extends Component<{ children: ReactNode }, { error?: Error }> {
  override state: { error?: Error } = {};
  static getDerivedStateFromError = (error: Error) => ({ error });

  override render() {
    return this.state.error ? <Failed error={this.state.error} /> : this.props.children;
  }
}

function Failed({ error }: { error: Error }) {
  return (
    <div className="carillon-empty">
      <ErrorLine error={error} />
      <a href="#">{useTexts().back}</a>
    </div>
  );
}

export function ErrorLine({ error }: { error: Error | undefined }) {
  const texts = useTexts();
  return (
    error && (
      <p className="carillon-problem" role="alert">
        {texts.error(error)}
      </p>
    )
  );
}
