// The page that a browser without a login gets.

import {byID} from './dom.js';
import {failure} from './parts.js';
import {post} from './server.js';

byID('login').onsubmit = async event => {
  event.preventDefault();
  byID('go').disabled = true;
  try {
    await post('login', {password: byID('password').value});
    location.reload();
  } catch (error) {
    byID('result').replaceChildren(failure(error.message));
    byID('password').select();
  }
  byID('go').disabled = false;
};
