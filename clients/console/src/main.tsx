import "@carillon/client/react/styles.css";
import "uplot/dist/uPlot.min.css";
import "./styles/base.css";
import "./styles/shell.css";
import "./styles/cluster.css";
import "./styles/chat.css";

import { QueryClientProvider } from "@tanstack/react-query";
import { createRoot } from "react-dom/client";
import { Router } from "wouter";
import { queries } from "./api.ts";
import { usePath, useQueryString } from "./location.ts";
import { App } from "./shell/app.tsx";

createRoot(document.body.appendChild(document.createElement("div"))).render(
  <QueryClientProvider client={queries}>
    <Router hook={usePath} searchHook={useQueryString}>
      <App />
    </Router>
  </QueryClientProvider>,
);
