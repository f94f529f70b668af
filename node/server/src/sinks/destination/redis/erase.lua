-- Deletes values of one entity, unless one of its guards has changed. Returns 1 if it has deleted them, else 0.
-- ARGV[1]: the number of guards. Their expected values follow, each empty if the guard must not exist.
-- The names are those of the guards, followed by those to delete.
-- Feast's layout: KEYS[1] is the hash, and the names are its fields, which follow in ARGV.
-- Plain layout: the names are KEYS.
local guards = tonumber(ARGV[1])
local is_hash = #ARGV > 1 + guards
local names, first = KEYS, 1
if is_hash then names, first = ARGV, 2 + guards end

for guard = 1, guards do
  local name, value = names[first + guard - 1], nil
  if is_hash then value = redis.call('HGET', KEYS[1], name) else value = redis.call('MGET', name)[1] end
  if (value or '') ~= ARGV[1 + guard] then return 0 end
end

for index = first + guards, #names do
  if is_hash then redis.call('HDEL', KEYS[1], names[index]) else redis.call('DEL', names[index]) end
end
return 1
