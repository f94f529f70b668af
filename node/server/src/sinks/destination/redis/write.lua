-- Writes one entity, unless a later evaluation of the same cluster was written before. In that case, returns its version.
-- Returns `=` if it has replaced the values of another entity with the same name.
-- ARGV[1]: CLUSTER:EPOCH:SEQUENCE, and possibly a tail for erasures. ARGV[2]: time to live in milliseconds, or 0.
-- ARGV[3]: a later version that may be replaced nevertheless, or nothing.
-- Feast's layout: KEYS[1] is the hash, ARGV[4] the field of the guard, and fields and values follow.
-- Plain layout: KEYS[1] is the guard. Each other key has an argument: `=` and its value, or nothing to delete it.
local is_hash = #KEYS == 1
local stored
if is_hash then stored = redis.call('HGET', KEYS[1], ARGV[4]) else stored = redis.call('GET', KEYS[1]) end

local function parse(version)
  local cluster, epoch, sequence = string.match(version or '', '^(%x+):(%d+):(%d+)')
  return cluster, tonumber(epoch), tonumber(sequence)
end
local cluster, epoch, sequence = parse(ARGV[1])
local old_cluster, old_epoch, old_sequence = parse(stored)
local is_older = cluster == old_cluster and (epoch < old_epoch or epoch == old_epoch and sequence < old_sequence)
if is_older and stored ~= ARGV[3] then return stored end

local function entity_of(guard) return string.match(guard or '', '^%x+:%d+:%d+:%d+:(.*)') end
local entity, old_entity = entity_of(ARGV[1]), entity_of(stored)
local reply = entity and old_entity and entity ~= old_entity and '=' or nil

local ttl = tonumber(ARGV[2])
if not is_hash then
  redis.call('SET', KEYS[1], ARGV[1])
  for at = 2, #KEYS do
    if ARGV[at + 2] == '' then redis.call('DEL', KEYS[at]) else redis.call('SET', KEYS[at], string.sub(ARGV[at + 2], 2)) end
  end
  if ttl > 0 then
    for _, key in ipairs(KEYS) do redis.call('PEXPIRE', key, ARGV[2]) end
  end
  return reply
end

-- Other sinks and Feast write to the same hash, and their fields must outlive this sink's.
-- A remaining lifetime is -2 for what does not exist, and -1 for what does not expire.
local hash = KEYS[1]
local hash_left = redis.call('PTTL', hash)
local fields_expire = ttl > 0 and not redis.pcall('HPTTL', hash, 'FIELDS', 1, ARGV[4]).err
local own, shared_left = { ARGV[4] }, {}
if fields_expire then
  for at = 5, #ARGV, 2 do
    local field = ARGV[at]
    local is_shared = #field > 4 and string.sub(field, 1, 4) == '_ts:'
    local left = is_shared and redis.call('HPTTL', hash, 'FIELDS', 1, field)[1] or 0
    if left > ttl then shared_left[field] = left elseif left ~= -1 then own[#own + 1] = field end
  end
end

-- This also removes the expiry of the fields. It is done in pieces, because Lua bounds the number of arguments.
redis.call('HSET', hash, ARGV[4], ARGV[1])
for at = 5, #ARGV, 2000 do redis.call('HSET', hash, unpack(ARGV, at, math.min(at + 1999, #ARGV))) end

if fields_expire then
  for at = 1, #own, 2000 do
    local last = math.min(at + 1999, #own)
    redis.call('HPEXPIRE', hash, ARGV[2], 'FIELDS', last - at + 1, unpack(own, at, last))
  end
  for field, left in pairs(shared_left) do redis.call('HPEXPIRE', hash, string.format('%d', left), 'FIELDS', 1, field) end
end
if ttl == 0 then
  if hash_left >= 0 then redis.call('PERSIST', hash) end
elseif hash_left >= 0 and hash_left < ttl or hash_left == -2 and not fields_expire then
  redis.call('PEXPIRE', hash, ARGV[2])
end
return reply
