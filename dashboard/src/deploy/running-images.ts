import { getJson } from "../api";

export interface Deployment {
  Project: { services?: Record<string, { image?: string; pull_policy?: string }> };
  Images?: Record<string, object>;
}

export interface DeployedSpec {
  Name: string;
  Labels: Record<string, string>;
  TaskTemplate: { ContainerSpec: { Image: string }; Placement?: { Platforms?: object[] } };
}

export async function fetchDeployedSpecs(stack: string): Promise<DeployedSpec[]> {
  const filters = JSON.stringify({ label: [`com.docker.stack.namespace=${stack}`] });
  const services = await getJson<{ Spec: DeployedSpec }[]>(`/services?${new URLSearchParams({ filters })}`);
  return services.map((service) => service.Spec);
}

/** Pins each service whose image name is unchanged to the image that it runs. Its tag may name a release that was rolled back. */
export function withRunningImages(stack: string, deployment: Deployment, specs: DeployedSpec[]): Deployment {
  const images = { ...deployment.Images };
  for (const { Name, Labels, TaskTemplate } of specs) {
    if ("shoal.one-off" in Labels) continue;
    const key = Labels["com.docker.compose.service"] ?? Name.slice(stack.length + 1);
    const service = deployment.Project.services?.[key];
    if (!service || service.pull_policy === "always") continue;

    const digest = TaskTemplate.ContainerSpec.Image.split("@")[1];
    if (digest && service.image === Labels["com.docker.stack.image"]) {
      images[key] = { Digest: digest, Platforms: TaskTemplate.Placement?.Platforms ?? [] };
    }
  }
  return { ...deployment, Images: images };
}
