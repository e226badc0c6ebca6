/** A shell session in a task's container. It keeps running while other pages are displayed. */
import { signal } from "@preact/signals";
import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import "@xterm/xterm/css/xterm.css";
import { openWebSocket, getJson, sendJson } from "../api";
import { nextSilence } from "../silence";
import { terminalTheme, terminalFontFamily } from "./theme";

export type TerminalState = "starting" | "open" | { message: string; failed: boolean };

interface Exec {
  Running: boolean;
  ExitCode: number | null;
}

const RESIZE_DEBOUNCE_MS = 150; // ms; debounces window resizing
const CONNECTION_LOST_MESSAGE = "Connection lost. Processes started in this terminal may still be running.";

export class TerminalSession {
  readonly state = signal<TerminalState>("starting");
  readonly element = document.createElement("div");
  private readonly terminal = new Terminal({
    theme: terminalTheme(),
    fontFamily: terminalFontFamily(),
    fontSize: 13,
    scrollback: 10_000,
  });
  private readonly fit = new FitAddon();
  private socket: WebSocket | undefined;
  private execId = "";
  private resizeTimer: ReturnType<typeof setTimeout> | undefined;

  /** `releaseFocus` moves keyboard focus out of the terminal. */
  constructor(
    readonly title: string,
    private readonly container: string,
    private readonly command: string[],
    private readonly releaseFocus: () => void,
  ) {
    this.element.className = "terminal-screen";
    this.terminal.loadAddon(this.fit);
    this.terminal.attachCustomKeyEventHandler((event) => this.handleKey(event));
    this.terminal.onData((text) => this.input(new TextEncoder().encode(text)));
    this.terminal.onBinary((text) => this.input(Uint8Array.from(text, (char) => char.charCodeAt(0))));
    this.terminal.parser.registerCsiHandler({ final: "n" }, ([code]) => this.reportCursorPosition(code));
    this.terminal.onResize(() => {
      clearTimeout(this.resizeTimer);
      this.resizeTimer = setTimeout(() => void this.resize(), RESIZE_DEBOUNCE_MS);
    });
  }

  /** Attaches the terminal to `host` and fits it to that size. The first call starts the process. */
  show(host: HTMLElement): void {
    host.append(this.element);
    if (!this.terminal.element) this.terminal.open(this.element);
    this.measure();
    this.terminal.focus();
    if (!this.execId && this.state.peek() === "starting") void this.start();
  }

  measure(): void {
    if (this.element.isConnected) this.fit.fit();
  }

  close(): void {
    clearTimeout(this.resizeTimer);
    this.end("", false);
    this.socket?.close();
    this.terminal.dispose();
    this.element.remove();
  }

  selection(): string {
    return this.terminal.getSelection();
  }

  paste(text: string): void {
    this.terminal.paste(text);
    this.terminal.focus();
  }

  private async start(): Promise<void> {
    const { rows, cols } = this.terminal;
    let socket: WebSocket;
    try {
      const created = await sendJson<{ Id: string }>("POST", `/containers/${encodeURIComponent(this.container)}/exec`, {
        Cmd: this.command,
        Tty: true,
        AttachStdin: true,
        AttachStdout: true,
        AttachStderr: true,
        Env: ["TERM=xterm-256color"],
        ConsoleSize: [rows, cols],
      });
      this.execId = created.Id;
      socket = this.socket = await openWebSocket(`/dashboard/exec/${this.execId}`);
    } catch (error) {
      this.end(error instanceof Error ? error.message : String(error), true);
      return;
    }
    socket.onopen = () => {
      if (this.state.peek() !== "starting") return socket.close(); // closed by the user while connecting
      this.state.value = "open";
      void this.resize();
    };
    socket.onmessage = ({ data }) => this.output(data as ArrayBuffer | string);
    const silence = nextSilence();
    const onSilence = (): void => {
      socket.onclose = null; // a silent server would delay that event by a minute
      socket.close();
      this.end(CONNECTION_LOST_MESSAGE, true);
    };
    silence.addEventListener("abort", onSilence);
    socket.onclose = () => {
      silence.removeEventListener("abort", onSilence);
      void this.onSocketClosed();
    };
  }

  private input(data: Uint8Array<ArrayBuffer>): void {
    if (this.socket?.readyState === WebSocket.OPEN) this.socket.send(data);
  }

  /**
   * Responds to a cursor position query. BusyBox's shell mistakes 1;5 for the start of a key sequence and drops text
   * pasted after it, so the row gets a leading zero (01;5), which is equivalent.
   */
  private reportCursorPosition(code: unknown): boolean {
    if (code !== 6) return false;
    const { cursorX, cursorY } = this.terminal.buffer.active;
    this.input(new TextEncoder().encode(`\x1b[0${cursorY + 1};${cursorX + 1}R`));
    return true;
  }

  private output(data: ArrayBuffer | string): void {
    try {
      this.terminal.write(typeof data === "string" ? data : new Uint8Array(data));
    } catch {
      // The process writes faster than the terminal can render, so some output was dropped.
    }
  }

  private async resize(): Promise<void> {
    if (this.state.peek() !== "open") return;
    const { rows, cols } = this.terminal;
    await sendJson("POST", `/exec/${this.execId}/resize?h=${rows}&w=${cols}`).catch(() => undefined); // the process may have just exited
  }

  /** Inspects the exec to find out why the socket closed, which the socket does not report. */
  private async onSocketClosed(): Promise<void> {
    const exec = await getJson<Exec>(`/exec/${this.execId}/json`).catch(() => null);
    if (!exec || exec.Running) this.end(CONNECTION_LOST_MESSAGE, true);
    else this.end(`Process exited with code ${exec.ExitCode ?? 0}.`, false);
  }

  private end(message: string, failed: boolean): void {
    this.state.value = { message, failed };
    this.terminal.options.disableStdin = true;
    this.terminal.options.cursorBlink = false;
  }

  /**
   * Returns false for keys that the terminal must not handle: copy, paste, and the shortcut that lets keyboard users
   * move focus away.
   */
  private handleKey(event: KeyboardEvent): boolean {
    const pressed = event.type === "keydown";
    const control = event.ctrlKey && !event.altKey;
    if (control && event.key === "F6") {
      if (pressed) this.releaseFocus();
      event.preventDefault();
      return false;
    }
    if (control && event.code === "KeyC" && (event.shiftKey || this.terminal.hasSelection())) {
      if (pressed && this.terminal.hasSelection()) {
        document.execCommand("copy");
        this.terminal.clearSelection();
      }
      event.preventDefault();
      return false;
    }
    return !(control && event.code === "KeyV");
  }
}
