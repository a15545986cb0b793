/** What a feature adds to the page: a screen of its own, and components in the slots of the kernel's screens. */
import { createContext, type ComponentType } from "preact";
import { useContext } from "preact/hooks";
import type { ByteString, Base64 } from "../../protocol.ts";
import type { IconName } from "./icon.tsx";

export type ScreenEntry = { id: string; title: string; icon: IconName; shortcut: string; Screen: ComponentType };

/** The props of each slot. */
export interface Slots {
  /** Below the warnings of the cluster screen. */
  clusterNotice: object;
  /** In the header of the key browser, if the user may write now. */
  keysAction: object;
  /** In the header of a directory that the user may read. */
  directoryAction: { prefix: ByteString; revision: number | undefined; hasKeys: boolean; canWrite: boolean };
  /** Beside an earlier version of a key that the user may write. */
  versionAction: { name: ByteString; value: Base64; revision: number; isInHistory: boolean };
  /** At the end of the screen of rate limits. */
  limitsCard: object;
}

export type UiFeature = { screen?: ScreenEntry } & { [Name in keyof Slots]?: ComponentType<Slots[Name]> };

export const FeaturesContext = createContext<readonly UiFeature[]>([]);

export function Slot<Name extends keyof Slots>({ slot, ...props }: { slot: Name } & Slots[Name]) {
  const components = useContext(FeaturesContext).map((feature) => feature[slot] as ComponentType<object> | undefined);
  return <>{components.map((Component) => Component && <Component {...props} />)}</>;
}
