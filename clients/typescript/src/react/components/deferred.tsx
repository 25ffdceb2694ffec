// Keeps dialogs, menus and the emoji picker out of an app's first bundle. The components run inside other
// apps, which may have no `Suspense` and no error boundary.
import { useEffect, useState, type ComponentType } from "react";
import { useEnvironment } from "./context.tsx";
import { Toast } from "./toast.tsx";

/**
 * Returns a component whose code loads when it is first rendered. Unlike `React.lazy`, it needs no boundaries:
 * it is empty while the code loads, shows a failure to the user, and tries again at its next use.
 */
export function deferred<Props extends object>(load: () => Promise<ComponentType<Props>>) {
  // All instances share it, so that later ones render at once.
  let Loaded: ComponentType<Props> | undefined;
  return function Deferred(props: Props) {
    const { texts } = useEnvironment();
    const [state, setState] = useState(Loaded ? "loaded" : "loading");
    useEffect(() => {
      (Loaded ? Promise.resolve() : load().then(component => (Loaded = component))).then(
        () => setState("loaded"),
        () => setState("failed"),
      );
    }, []);
    if (state === "loaded" && Loaded) return <Loaded {...props} />;
    if (state !== "failed") return null;
    // If the component is a dialog, its owner must close it. Opening it again then retries the load.
    const { onClose = () => setState("dismissed") } = props as { onClose?: () => void };
    return <Toast text={texts.codeNotLoaded} danger onClose={onClose} />;
  };
}
