# Health checks of Argo CD for Quorate's kinds. Add them to its ConfigMap:
#   kubectl patch configmap argocd-cm --namespace argocd --patch-file deploy/argocd/health.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: argocd-cm
data:
  resource.customizations.health.quorate.io_QuorateCluster: &check |
    local status = obj.status or {}
    if status.observedGeneration ~= obj.metadata.generation then
      return { status = "Progressing", message = "waits for the Quorate controller" }
    end
    local conditions = {}
    for _, condition in ipairs(status.conditions or {}) do
      conditions[condition.type] = condition
    end
    local function is(kind)
      return conditions[kind] ~= nil and conditions[kind].status == "True"
    end
    local ready = conditions.Ready or {}
    -- A restore that stays in Git has nothing to do while the volumes have data.
    if is("Ready") or ready.reason == "ClusterHasData" then
      return { status = "Healthy", message = ready.message }
    elseif is("Stalled") then
      return { status = "Degraded", message = conditions.Stalled.message }
    elseif is("Degraded") and not is("Progressing") then
      return { status = "Degraded", message = conditions.Degraded.message }
    end
    return { status = "Progressing", message = ready.message }
  resource.customizations.health.quorate.io_QuorateBackup: *check
  resource.customizations.health.quorate.io_QuorateRecovery: *check
  resource.customizations.health.quorate.io_QuorateRestore: *check
  resource.customizations.health.quorate.io_QuorateUser: *check
