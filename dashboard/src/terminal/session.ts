/** A shell session in a task's container. It keeps running while other pages are displayed. */
import { signal } from "@preact/signals";
import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import "@xterm/xterm/css/xterm.css";
import { connect, get, send } from "../api";
import { colours, letters } from "./look";

export type State = "starting" | "open" | { over: string; bad: boolean };

interface Exec {
  Running: boolean;
  ExitCode: number | null;
}

const SETTLED = 150; // ms; debounces window resizing

export class Session {
  readonly state = signal<State>("starting");
  readonly element = document.createElement("div");
  private readonly terminal = new Terminal({
    theme: colours(),
    fontFamily: letters(),
    fontSize: 13,
    scrollback: 10_000,
  });
  private readonly fit = new FitAddon();
  private socket: WebSocket | undefined;
  private exec = "";
  private sizing: ReturnType<typeof setTimeout> | undefined;

  /** `leave` moves keyboard focus out of the terminal. */
  constructor(
    readonly title: string,
    private readonly container: string,
    private readonly command: string[],
    private readonly leave: () => void,
  ) {
    this.element.className = "terminal-screen";
    this.terminal.loadAddon(this.fit);
    this.terminal.attachCustomKeyEventHandler((event) => this.key(event));
    this.terminal.onData((text) => this.input(new TextEncoder().encode(text)));
    this.terminal.onBinary((text) => this.input(Uint8Array.from(text, (char) => char.charCodeAt(0))));
    this.terminal.parser.registerCsiHandler({ final: "n" }, ([what]) => this.report(what));
    this.terminal.onResize(() => {
      clearTimeout(this.sizing);
      this.sizing = setTimeout(() => void this.resize(), SETTLED);
    });
  }

  /** Attaches the terminal to `host` and fits it to that size. The first call starts the process. */
  show(host: HTMLElement): void {
    host.append(this.element);
    if (!this.terminal.element) this.terminal.open(this.element);
    this.measure();
    this.terminal.focus();
    if (!this.exec && this.state.peek() === "starting") void this.start();
  }

  measure(): void {
    if (this.element.isConnected) this.fit.fit();
  }

  close(): void {
    clearTimeout(this.sizing);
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
      const made = await send<{ Id: string }>("POST", `/containers/${encodeURIComponent(this.container)}/exec`, {
        Cmd: this.command,
        Tty: true,
        AttachStdin: true,
        AttachStdout: true,
        AttachStderr: true,
        Env: ["TERM=xterm-256color"],
        ConsoleSize: [rows, cols],
      });
      this.exec = made.Id;
      socket = this.socket = await connect(`/dashboard/exec/${this.exec}`);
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
    socket.onclose = () => void this.closed();
  }

  private input(data: Uint8Array<ArrayBuffer>): void {
    if (this.socket?.readyState === WebSocket.OPEN) this.socket.send(data);
  }

  /**
   * Responds to a cursor position query. BusyBox's shell mistakes 1;5 for the start of a key sequence and drops text
   * pasted after it, so the row gets a leading zero (01;5), which is equivalent.
   */
  private report(what: unknown): boolean {
    if (what !== 6) return false;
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
    await send("POST", `/exec/${this.exec}/resize?h=${rows}&w=${cols}`).catch(() => undefined); // the process may have just exited
  }

  /** Inspects the exec to find out why the socket closed, which the socket does not report. */
  private async closed(): Promise<void> {
    const found = await get<Exec>(`/exec/${this.exec}/json`).catch(() => null);
    if (!found || found.Running) this.end("The connection is lost. What ran in the terminal may run on.", true);
    else this.end(`The program has ended with exit code ${found.ExitCode ?? 0}.`, false);
  }

  private end(over: string, bad: boolean): void {
    this.state.value = { over, bad };
    this.terminal.options.disableStdin = true;
    this.terminal.options.cursorBlink = false;
  }

  /**
   * Returns false for keys that the terminal must not handle: copy, paste, and the shortcut that lets keyboard users
   * move focus away.
   */
  private key(event: KeyboardEvent): boolean {
    const pressed = event.type === "keydown";
    const control = event.ctrlKey && !event.altKey;
    if (control && event.key === "F6") {
      if (pressed) this.leave();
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
