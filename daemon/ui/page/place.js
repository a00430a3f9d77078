// The place in the page is the fragment of its address, so that Back, reloading and bookmarks work:
//   #/services?q=web&sort=-3&offset=50&show=services/web.apps

export function place() {
  const [, view, query] = location.hash.match(/^#\/([a-z]+)\??(.*)$/) ?? [];
  return {...Object.fromEntries(new URLSearchParams(query)), view: view ?? 'overview'};
}

// link returns the address of a place.
export function link({view, ...rest}) {
  const query = String(new URLSearchParams(Object.entries(rest).filter(([, value]) => value)));
  return `#/${view}${query && '?' + query}`;
}

// beside returns the address of the present place with some changes.
export const beside = changes => link({...place(), ...changes});
