import { IconButton } from "@carillon/client/react/components";
import { Component, useEffect, useState, type ReactNode } from "react";
import { ICONS } from "./icons.ts";

const listeners = new Set<(error: Error) => void>();

/** Shows an error that belongs to no form, such as a reaction that the cluster has rejected. */
export function reportError(error: Error) {
  console.error(error);
  listeners.forEach(listener => listener(error));
}

export function ErrorToast() {
  const [error, setError] = useState<Error>();
  useEffect(() => {
    listeners.add(setError);
    return () => void listeners.delete(setError);
  }, []);
  if (!error) return null;
  return (
    <div className="toast" role="alert">
      {error.message}
      <IconButton path={ICONS.close} label="Dismiss" onClick={() => setError(undefined)} />
    </div>
  );
}

/** Shows the error of its children, such as an invalid id in the address. Else React empties the page. */
export class ErrorBoundary extends Component<{ children: ReactNode }, { error?: Error }> {
  override state: { error?: Error } = {};
  static getDerivedStateFromError = (error: Error) => ({ error });

  override render() {
    if (!this.state.error) return this.props.children;
    return (
      <div className="carillon-empty">
        <ErrorLine error={this.state.error} />
        <a href="#">Back</a>
      </div>
    );
  }
}

export function ErrorLine({ error }: { error: Error | undefined }) {
  return (
    error && (
      <p className="error" role="alert">
        {error.message}
      </p>
    )
  );
}
