# The health of all resources of carillon.dev, for Argo CD:
#   kubectl --namespace argocd patch configmap argocd-cm --patch-file argocd-cm.yaml
data:
  resource.customizations: |
    "carillon.dev/*":
      health.lua: |
        local health = {status = "Progressing", message = "waiting for the operator"}
        if obj.status == nil or obj.status.observedGeneration ~= obj.metadata.generation then
          return health
        end
        for _, condition in ipairs(obj.status.conditions or {}) do
          if condition.type == "Stalled" and condition.status == "True" then
            return {status = "Degraded", message = condition.message}
          elseif condition.type == "Ready" then
            health.message = condition.message
            if condition.reason == "Paused" or condition.reason == "Suspended" or condition.reason == "Hibernated" then
              health.status = "Suspended"
            elseif condition.status == "True" then
              health.status = "Healthy"
            end
          end
        end
        return health
