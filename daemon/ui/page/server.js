// Requests to `nodectl ui`. Their addresses are relative, so they contain the secret of the page's address.

// The server gives up on the daemon sooner.
const patience = 40_000;

export async function request(path, options = {}) {
  const signal = AbortSignal.any([AbortSignal.timeout(patience), options.signal].filter(Boolean));
  let answer;
  try {
    answer = await fetch(`api/${path}`, {...options, signal});
  } catch {
    throw new Error(location.pathname === '/' ? 'The node does not respond. If it is down, another takes over soon.' :
      'nodectl ui does not respond. If it has ended, start it again and open the address that it prints.');
  }
  if (answer.status === 401) location.reload(); // the login has ended
  if (!answer.ok) throw new Error((await answer.text()).trim() || `The server responded with ${answer.status}.`);
  return answer.json();
}

export const post = (path, body) =>
  request(path, {method: 'POST', headers: {'Content-Type': 'application/json'}, body: JSON.stringify(body)});

// Poll repeats one request while the page is visible. The pause begins after the answer, so requests never pile up.
export class Poll {
  #path = '';
  #stop = new AbortController();

  // show gets each answer, or undefined and the error.
  constructor(pause, show) {
    this.pause = pause;
    this.show = show;
    document.addEventListener('visibilitychange', () => this.now());
  }

  // follow changes the request; with an empty path there is none.
  follow(path) {
    if (path === this.#path) return;
    this.#path = path;
    this.now();
  }

  async now() {
    this.#stop.abort();
    const {signal} = this.#stop = new AbortController();
    while (this.#path && !signal.aborted) {
      const result = await request(this.#path, {signal}).then(answer => [answer], error => [undefined, error]);
      if (signal.aborted) return;
      this.show(...result);
      await new Promise(resolve => setTimeout(resolve, this.pause));
      if (document.hidden) return;
    }
  }
}
