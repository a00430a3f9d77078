-- The columns of Pi-hole's gravity.db that the import reads.
CREATE TABLE "group" (id, enabled, name);
INSERT INTO "group" VALUES (0, 1, 'Default'), (1, 1, 'The Kids'), (2, 0, 'Exams'), (3, 1, 'TV'), (4, 1, 'tv');
CREATE TABLE client (id, ip);
INSERT INTO client VALUES (1, '52:54:00:AA:00:01'), (2, 'tv.lan'), (3, '192.168.1.66'), (4, ':wg0');
CREATE TABLE client_by_group (client_id, group_id);
INSERT INTO client_by_group VALUES (1, 0), (1, 1), (2, 3), (4, 1);
CREATE TABLE adlist (id, enabled, type, address);
INSERT INTO adlist VALUES (1, 1, 0, 'https://lists.example/ads'), (2, 1, 0, 'https://lists.example/games'),
  (3, 0, 0, 'https://me:secret@lists.example/off'), (4, 1, 1, 'https://lists.example/good'),
  (5, 1, 0, 'https://lists.example/chat'), (6, 1, 0, 'file:///etc/pihole/own.txt');
CREATE TABLE adlist_by_group (adlist_id, group_id);
INSERT INTO adlist_by_group VALUES (1, 0), (1, 1), (1, 3), (2, 1), (3, 0), (4, 0), (5, 2), (6, 0);
CREATE TABLE domainlist (id, enabled, type, domain);
INSERT INTO domainlist VALUES (1, 1, 1, 'bad.example'), (2, 1, 0, 'good.example'), (3, 1, 3, '(\.|^)video\.example$'),
  (4, 1, 3, '^ad[0-9]+\.example$'), (5, 0, 1, 'off.example'), (6, 1, 2, '(^|\.)my\-bank\.example$'),
  (7, 1, 3, '\.uno$'), (8, 1, 1, 'nobody.example');
CREATE TABLE domainlist_by_group (domainlist_id, group_id);
INSERT INTO domainlist_by_group VALUES (1, 0), (2, 0), (3, 1), (4, 0), (5, 0), (6, 0), (7, 0);
