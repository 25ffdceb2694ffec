// The pages. The navigation shows those whose method the session may call.
import * as icons from "lucide-react";
import type { ComponentType } from "react";
import type { Method } from "../api.ts";
import { AuditPage } from "../pages/audit.tsx";
import { ConversationPage } from "../pages/conversation.tsx";
import { FiltersPage } from "../pages/filters.tsx";
import { IntegrationsPage } from "../pages/integrations.tsx";
import { LoadPage } from "../pages/load.tsx";
import { MessagePage } from "../pages/message.tsx";
import { NodePage } from "../pages/node.tsx";
import { NodesPage } from "../pages/nodes.tsx";
import { OverviewPage, RunbookPage } from "../pages/overview.tsx";
import { ReportsPage } from "../pages/reports.tsx";
import { ShardPage } from "../pages/shard.tsx";
import { StoragePage } from "../pages/storage.tsx";
import { SupportPage } from "../pages/support.tsx";
import { TenantsPage } from "../pages/tenants.tsx";
import { UserPage } from "../pages/user.tsx";

export interface Section {
  group: string;
  title: string;
  icon: icons.LucideIcon;
  /** A method that the session needs, or a role. A support agent calls as a user, so no method marks one. */
  needs: Method | "agent";
  /** The pages by their paths. The navigation opens the first. */
  pages: Record<string, ComponentType>;
}

// prettier-ignore
export const SECTIONS: Section[] = [
  { group: "Cluster", title: "Overview", icon: icons.Activity, needs: "Admin.ListProblems", pages: { "/overview": OverviewPage, "/runbooks/:id": RunbookPage } },
  { group: "Cluster", title: "Nodes and shards", icon: icons.Server, needs: "Admin.ListNodes", pages: { "/nodes": NodesPage, "/nodes/:id": NodePage, "/shards/:id": ShardPage } },
  { group: "Cluster", title: "Load", icon: icons.Flame, needs: "Admin.GetLoad", pages: { "/load": LoadPage } },
  { group: "Cluster", title: "Storage", icon: icons.Database, needs: "Admin.GetBackupStatus", pages: { "/storage": StoragePage } },
  { group: "Inspect", title: "Users", icon: icons.User, needs: "Backend.InspectUser", pages: { "/users/:id?": UserPage } },
  { group: "Inspect", title: "Conversations", icon: icons.MessagesSquare, needs: "Backend.InspectConversation", pages: { "/conversations/:id?": ConversationPage } },
  { group: "Inspect", title: "Messages", icon: icons.Route, needs: "Backend.ExplainDelivery", pages: { "/messages": MessagePage } },
  { group: "Inspect", title: "Tenants", icon: icons.Building2, needs: "Backend.ListTenants", pages: { "/tenants/:id?": TenantsPage } },
  { group: "Inspect", title: "Integrations", icon: icons.Plug, needs: "Backend.ListRecentErrors", pages: { "/integrations": IntegrationsPage } },
  { group: "People", title: "Reports", icon: icons.Flag, needs: "Moderation.ListReports", pages: { "/reports/:id?": ReportsPage } },
  { group: "People", title: "Filters", icon: icons.ListFilter, needs: "Moderation.GetFilters", pages: { "/filters": FiltersPage } },
  { group: "People", title: "Support", icon: icons.Headset, needs: "agent", pages: { "/support/:id?": SupportPage } },
  { group: "People", title: "Audit", icon: icons.ScrollText, needs: "Admin.ListAuditRecords", pages: { "/audit": AuditPage } },
];
